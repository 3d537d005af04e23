// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"io"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/test/bench/history"
)

// historyCommand registers the "history" command, which measures queries over long-term storage.
func historyCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	cmd := app.Command("history", "Measure queries over a year of blocks: Deucalion and Thanos read them from object storage, "+
		"and a stock Prometheus from local disk.")
	var o history.Options
	cmd.Flag("stock", "Path of the stock prometheus binary.").Default("prometheus").StringVar(&o.Stock)
	cmd.Flag("thanos", "Path of a thanos binary. If empty, Thanos is not measured.").Envar("DEUCALION_THANOS").StringVar(&o.Thanos)
	cmd.Flag("series", "Number of series, a multiple of 40.").Default("2000").IntVar(&o.Series)
	cmd.Flag("interval", "Time between the samples of a series.").Default("1m").DurationVar(&o.Interval)
	cmd.Flag("latency", "Simulated latency of each object storage request.").Default("20ms").DurationVar(&o.Latency)
	cmd.Flag("repeat", "Number of cold-cache runs per query.").Default("3").IntVar(&o.Rounds)
	cmd.Flag("only", "Run only the queries whose name matches this regular expression.").RegexpVar(&o.Only)
	w := addServerFlags(cmd)
	return cmd, func(ctx context.Context, out io.Writer) error {
		remove, err := w.prepare()
		if err != nil {
			return err
		}
		defer remove()
		o.Bin, o.Dir, o.Flags, o.Out = w.bin, w.dir, w.flags, out
		return history.Run(ctx, o)
	}
}

// backfillCommand registers the "backfill" command, which measures graphs of backfilled rules.
func backfillCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	cmd := app.Command("backfill", "Backfill a year of recording rules in object storage, and compare their graphs with the raw queries.")
	var o history.Options
	cmd.Flag("series", "Number of series in the sum.").Default("200").IntVar(&o.Series)
	cmd.Flag("interval", "Time between the samples of a series.").Default("1m").DurationVar(&o.Interval)
	w := addServerFlags(cmd)
	return cmd, func(ctx context.Context, out io.Writer) error {
		remove, err := w.prepare()
		if err != nil {
			return err
		}
		defer remove()
		o.Bin, o.Dir, o.Flags, o.Out = w.bin, w.dir, w.flags, out
		return history.RunBackfill(ctx, o)
	}
}
