// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"io"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/test/bench/compare"
)

// forwardCommand registers the "forward" command.
func forwardCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	cmd := app.Command("forward", "Compare how fast three nodes and a stock Prometheus send a backlog to a slow remote_write endpoint, and their CPU time.")
	var o compare.ForwardOptions
	cmd.Flag("series", "Number of series, in targets of 2,000 that are scraped every second during the outage.").Default("120000").IntVar(&o.Series)
	cmd.Flag("outage", "Time for which the backlog grows.").Default("1m").DurationVar(&o.Outage)
	cmd.Flag("latency", "Time that the endpoint takes for each request.").Default("200ms").DurationVar(&o.Latency)
	cmd.Flag("patience", "Maximum time for each start, and for sending the backlog.").Default("3m").DurationVar(&o.Patience)
	cmd.Flag("repeat", "Number of runs of each side, each with new servers.").Default("3").IntVar(&o.Rounds)
	cmd.Flag("stock", "Path of the stock prometheus binary.").Default("prometheus").StringVar(&o.Stock)
	cmd.Flag("baseline", "Path of another deucalion binary to compare with, in place of Prometheus.").ExistingFileVar(&o.Baseline)
	w := addServerFlags(cmd)
	return cmd, func(ctx context.Context, out io.Writer) error {
		return w.run(&o.Options, out, func() error { return compare.Forward(ctx, o) })
	}
}
