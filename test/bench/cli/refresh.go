// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"io"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/test/bench/compare"
)

// refreshCommand registers the "refresh" command.
func refreshCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	cmd := app.Command("refresh", "Compare the CPU time of small dashboard panels and remote reads on one node, a stock Prometheus and VictoriaMetrics.")
	var o compare.RefreshOptions
	cmd.Flag("repeat", "Number of refreshes after the first load. Use an even number, because the 24 h graphs move every second time.").Default("8").IntVar(&o.Rounds)
	cmd.Flag("keep-alive", "Reuse connections, as Grafana does.").BoolVar(&o.KeepAlive)
	cmd.Flag("gzip", "Request compressed responses, as Grafana does.").BoolVar(&o.Gzip)
	cmd.Flag("stock", "Path of the stock prometheus binary.").Default("prometheus").StringVar(&o.Stock)
	cmd.Flag("victoria", "Path of a victoria-metrics binary to include in the comparison.").StringVar(&o.Victoria)
	cmd.Flag("baseline", "Path of another deucalion binary to compare with, in place of Prometheus and VictoriaMetrics.").ExistingFileVar(&o.Baseline)
	w := addServerFlags(cmd)
	return cmd, func(ctx context.Context, out io.Writer) error {
		if o.Baseline != "" {
			return w.run(&o.Options, out, func() error { return compare.RefreshAgainstBaseline(ctx, o) })
		}
		return w.run(&o.Options, out, func() error { return compare.Refresh(ctx, o) })
	}
}
