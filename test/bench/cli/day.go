// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"io"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/test/bench/compare"
)

// dayCommand registers the "day" command.
func dayCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	cmd := app.Command("day", "Compare the cost of three nodes with that of one stock Prometheus over a day on a fast clock. "+
		"It builds both servers, so it must run in the repository.")
	var o compare.DayOptions
	cmd.Flag("series", "Number of series, in targets of 1,000.").Default("30000").IntVar(&o.Series)
	cmd.Flag("speed", "Whole factor, from 1 to 200, by which the servers' clocks are faster than the real one.").Default("24").IntVar(&o.Speed)
	cmd.Flag("duration", "Simulated time, in whole hours. A run below 24h checks only the samples, rule results and queries.").Default("24h").DurationVar(&o.Duration)
	cmd.Flag("retention", "Retention time of all servers, from 2h to 12h.").Default("8h").DurationVar(&o.Retention)
	cmd.Flag("profile-dir", "Directory for CPU profiles of all servers, one per real minute.").StringVar(&o.Profiles)
	w := addNodeFlags(cmd)
	return cmd, func(ctx context.Context, out io.Writer) error {
		return w.run(&o.Options, out, func() error { return compare.Day(ctx, o) })
	}
}
