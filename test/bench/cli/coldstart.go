// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"io"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/test/bench/compare"
)

// coldStartCommand registers the "coldstart" command.
func coldStartCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	cmd := app.Command("coldstart", "Compare the first start and the restarts of a large installation on three nodes and on one stock Prometheus.")
	var o compare.ColdStartOptions
	cmd.Flag("series", "Number of series, in targets of 2,000 that are scraped every 30 seconds.").Default("1000000").IntVar(&o.Series)
	cmd.Flag("cores", "CPU quota of each server, which needs the permission to create cgroups. 0 means no quota.").Default("0").Float64Var(&o.Cores)
	cmd.Flag("patience", "Maximum time for each start and stop.").Default("20m").DurationVar(&o.Patience)
	cmd.Flag("start-only", "End each run once all targets are up.").BoolVar(&o.StartOnly)
	cmd.Flag("repeat", "Number of runs, each with new servers.").Default("3").IntVar(&o.Rounds)
	cmd.Flag("stock", "Path of the stock prometheus binary.").Default("prometheus").StringVar(&o.Stock)
	cmd.Flag("baseline", "Path of another deucalion binary to compare with, in place of Prometheus.").ExistingFileVar(&o.Baseline)
	w := addServerFlags(cmd)
	return cmd, func(ctx context.Context, out io.Writer) error {
		return w.run(&o.Options, out, func() error { return compare.ColdStart(ctx, o) })
	}
}
