// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/bench/compare"
	"github.com/deucaliondb/deucalion/test/bench/shapes"
)

// shapesCommand registers the "shapes" command, which measures the standard workloads.
func shapesCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	cmd := app.Command("shapes", "Compare the cost of three nodes with that of one stock Prometheus, on scrape and rule workloads of different shapes. "+
		"Measuring disk writes needs root.")
	var names []string
	for _, s := range shapes.All(1) {
		names = append(names, s.Name)
	}
	only := cmd.Flag("shape", "Shape to run: "+strings.Join(names, ", ")+". Can be repeated. Defaults to all.").Enums(names...)
	skip := cmd.Flag("skip", "Shape to omit. Can be repeated.").Enums(names...)
	scale := cmd.Flag("scale", "Factor for the size of each shape.").Default("1").Float64()
	return cmd, shapeRunner(cmd, "3", func() ([]shapes.Shape, error) {
		if *scale <= 0 || math.IsNaN(*scale) || math.IsInf(*scale, 0) {
			return nil, fmt.Errorf("%w: the scale must be a positive number", bench.ErrOptions)
		}
		return slices.DeleteFunc(shapes.All(*scale), func(s shapes.Shape) bool {
			selected := len(*only) == 0 || slices.Contains(*only, s.Name)
			return !selected || slices.Contains(*skip, s.Name)
		}), nil
	})
}

// scrapeCommand registers the "scrape" command, which measures variants of the shape "heavy".
func scrapeCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	cmd := app.Command("scrape", "Like shapes, but for the given numbers of targets, series and heavy rules.")
	sizes := cmd.Flag("targets", "Number of targets. Can be repeated to measure several sizes. 0 measures idle servers.").Default("0", "200", "1000").Ints()
	series := cmd.Flag("series", "Number of series per target.").Default("1000").Int()
	churn := cmd.Flag("churn", "Share of the targets that is replaced per hour.").Default("0").Float64()
	groups := cmd.Flag("rule-groups", "Number of groups of 7 rules. 0 measures only scraping.").Default("20").Int()
	return cmd, shapeRunner(cmd, "1", func() (all []shapes.Shape, _ error) {
		if *series < 1 || slices.Min(*sizes) < 0 || *groups < 0 {
			return nil, fmt.Errorf("%w: series must be positive, and targets and rule groups must not be negative", bench.ErrOptions)
		}
		for _, targets := range *sizes {
			all = append(all, shapes.Heavy(targets, *series, *groups, *churn))
		}
		return all, nil
	})
}

// shapeRunner adds the flags for running shapes, and returns a command that runs the selected ones.
func shapeRunner(cmd *kingpin.CmdClause, defaultRuns string, selected func() ([]shapes.Shape, error)) Command {
	var o compare.ShapeOptions
	cmd.Flag("repeat", "Number of runs of each shape, each with new servers.").Default(defaultRuns).IntVar(&o.Rounds)
	cmd.Flag("parallel", "Number of shapes to run at once. A shape that saturates the machine always runs alone.").Default("1").IntVar(&o.Parallel)
	cmd.Flag("warm-up", "Time before each measurement. Rules need a minute until they all have results.").Default("75s").DurationVar(&o.WarmUp)
	cmd.Flag("duration", "Duration of each measurement, a multiple of 15s and at least 30s.").Default("3m").DurationVar(&o.Duration)
	cmd.Flag("stock", "Path of the stock prometheus binary.").Default("prometheus").StringVar(&o.Stock)
	cmd.Flag("baseline", "Path of another deucalion binary to compare with, in place of Prometheus.").ExistingFileVar(&o.Baseline)
	cmd.Flag("victoria", "Path of a victoria-metrics binary to run too, for the shapes that support it.").StringVar(&o.Victoria)
	cmd.Flag("second-bin", "Path of another deucalion binary, whose cluster runs too and is compared with the same peers.").
		ExistingFileVar(&o.SecondBin)
	cmd.Flag("profile-dir", "Directory for CPU profiles of the nodes. They follow the measurement, and take as long, up to 90s.").
		StringVar(&o.Profiles)
	w := addServerFlags(cmd)
	return func(ctx context.Context, out io.Writer) (err error) {
		if o.Shapes, err = selected(); err != nil {
			return err
		}
		return w.run(&o.Options, out, func() error { return compare.Shapes(ctx, o) })
	}
}
