// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"io"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/test/bench/compare"
)

// readsCommand registers the "reads" command.
func readsCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	cmd := app.Command("reads", "Compare the CPU time of every kind of read on one node, a stock Prometheus and VictoriaMetrics.")
	var o compare.CallOptions
	cmd.Flag("series", "Number of series, in instances of 100. Info metrics and native histograms add 1.2%.").Default("20000").IntVar(&o.Series)
	cmd.Flag("range", "Time range of the samples, in whole minutes. Range queries cover its newer half.").Default("6h").DurationVar(&o.Range)
	return cmd, callsCommand(cmd, &o, compare.Reads)
}

// writesCommand registers the "writes" command.
func writesCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	cmd := app.Command("writes", "Compare the CPU time of every kind of write on three nodes, a stock Prometheus and VictoriaMetrics.")
	var o compare.CallOptions
	cmd.Flag("series", "Number of series of each kind, a multiple of 1000.").Default("10000").IntVar(&o.Series)
	cmd.Flag("range", "Time range of each kind's samples, from 15s to 50m. A series has one every 15 seconds.").Default("22m30s").DurationVar(&o.Range)
	return cmd, callsCommand(cmd, &o, compare.Writes)
}

// callsCommand adds the flags that "reads" and "writes" have in common.
func callsCommand(cmd *kingpin.CmdClause, o *compare.CallOptions, run func(context.Context, compare.CallOptions) error) Command {
	cmd.Flag("match", "Regular expression that selects calls by their names in the table.").Default(".").RegexpVar(&o.Match)
	cmd.Flag("stock", "Path of the stock prometheus binary.").Default("prometheus").StringVar(&o.Stock)
	cmd.Flag("victoria", "Path of a victoria-metrics binary to include in the comparison.").StringVar(&o.Victoria)
	cmd.Flag("baseline", "Path of another deucalion binary to include in the comparison.").ExistingFileVar(&o.Baseline)
	cmd.Flag("profile-dir", "Directory for CPU profiles of the nodes under the selected calls, which replace the comparison.").StringVar(&o.Profiles)
	cmd.Flag("profile-duration", "Duration of each CPU profile.").Default("20s").DurationVar(&o.ProfileTime)
	w := addServerFlags(cmd)
	return func(ctx context.Context, out io.Writer) error {
		return w.run(&o.Options, out, func() error { return run(ctx, *o) })
	}
}
