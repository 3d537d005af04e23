// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package cli implements the commands of deucalion-bench, the load generator and benchmark runner.
package cli

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/test/bench"
)

// Command runs one subcommand. ctx is canceled on interrupt.
type Command func(ctx context.Context, out io.Writer) error

// Register adds the subcommands to app and returns them keyed by the name that kingpin's Parse
// returns.
func Register(app *kingpin.Application) map[string]Command {
	all := map[string]Command{}
	for _, add := range []func(*kingpin.Application) (*kingpin.CmdClause, Command){
		loadCommand, compareCommand, besideCommand, logStoresCommand, scrapeCommand, failoverCommand, dashboardsCommand, catchUpCommand, historyCommand,
		backfillCommand, shardsCommand, refreshCommand, shapesCommand, coldStartCommand, capacityCommand, forwardCommand,
		operationsCommand, dayCommand, readsCommand, writesCommand,
	} {
		clause, command := add(app)
		all[clause.FullCommand()] = command
	}
	return all
}

// loadFlags adds the flags that describe a load.
func loadFlags(cmd *kingpin.CmdClause, o *bench.Options) {
	cmd.Flag("protocol", "Remote write protocol version: 1 or 2.").Default(fmt.Sprint(o.Protocol)).IntVar(&o.Protocol)
	cmd.Flag("series", "Number of series.").Default(fmt.Sprint(o.Series)).IntVar(&o.Series)
	cmd.Flag("labels", "Number of labels per series, including the metric name.").Default(fmt.Sprint(o.Labels)).IntVar(&o.Labels)
	cmd.Flag("batch", "Number of samples per request.").Default(fmt.Sprint(o.Batch)).IntVar(&o.Batch)
	cmd.Flag("senders", "Number of concurrent requests.").Default(fmt.Sprint(o.Senders)).IntVar(&o.Senders)
	cmd.Flag("rate", "Maximum samples per second. 0 means no limit.").Default("0").Float64Var(&o.Rate)
	cmd.Flag("duration", "Duration of the load. 0s runs until --rounds is reached.").Default(o.Duration.String()).DurationVar(&o.Duration)
	cmd.Flag("rounds", "Number of samples to send per series. 0 runs until --duration is reached.").Default(fmt.Sprint(o.Rounds)).IntVar(&o.Rounds)
	cmd.Flag("interval", "Time between the samples of a series.").Default(o.Interval.String()).DurationVar(&o.Interval)
	cmd.Flag("random", "Send incompressible values, which take eight bytes per sample.").Default(fmt.Sprint(o.Random)).BoolVar(&o.Random)
	cmd.Flag("seed", "Random seed for the sample values.").Default(fmt.Sprint(o.Seed)).Uint64Var(&o.Seed)
}

// loadCommand registers the "load" command, which writes to servers that are already running.
func loadCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	cmd := app.Command("load", "Send remote write load to running servers and report their resource usage.")
	o := bench.Defaults()
	loadFlags(cmd, &o)
	cmd.Flag("url", "Remote write endpoint. Repeat to send to several endpoints in round-robin order.").Default("http://127.0.0.1:9090/api/v1/write").StringsVar(&o.URLs)
	age := cmd.Flag("age", "Age of the first timestamp. A run must not start before the last timestamp of the previous run.").Default("168h").Duration()
	pids := cmd.Flag("pid", "Server process to measure, as name=PID. Can be repeated.").StringMap()
	dirs := cmd.Flag("dir", "Directory to measure, as name=PATH. Can be repeated.").StringMap()
	return cmd, func(ctx context.Context, out io.Writer) error {
		a := bench.Meter{PIDs: map[string]int{}, Dirs: *dirs}
		for _, name := range slices.Sorted(maps.Keys(*pids)) {
			pid, err := strconv.Atoi((*pids)[name])
			if err != nil {
				return fmt.Errorf("process ID of %s: %w", name, err)
			}
			a.PIDs[name] = pid
		}
		o.Start = time.Now().Add(-*age)
		return runLoad(ctx, out, o, &a)
	}
}

func runLoad(ctx context.Context, out io.Writer, o bench.Options, a *bench.Meter) error {
	if err := a.Start(); err != nil {
		return err
	}
	report, err := bench.Run(ctx, o)
	if err != nil {
		return err
	}
	fmt.Fprint(out, report)
	costs, err := a.Stop(report.Samples)
	if err != nil {
		return err
	}
	if len(costs) > 0 {
		fmt.Fprint(out, bench.FormatCosts(costs))
	}
	return nil
}
