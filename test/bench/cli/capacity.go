// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"io"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/test/bench/compare"
)

// capacityCommand registers the "capacity" command.
func capacityCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	cmd := app.Command("capacity", "Measure the CPU time, memory, disk space and restarts of a node with millions of series.")
	var o compare.CapacityOptions
	cmd.Flag("series", "Number of series, in targets of 2,000 that are scraped every minute. Can be repeated.").
		Default("1000000", "4000000", "10000000").IntsVar(&o.Series)
	cmd.Flag("nodes", "Number of nodes.").Default("1").IntVar(&o.Nodes)
	cmd.Flag("memory", "Memory limit of each node in MiB, which needs the permission to create cgroups. 0 means no limit.").
		Default("0").IntVar(&o.MemoryMiB)
	cmd.Flag("churn", "Share of the targets that is replaced per hour. If not 0, push three hours of samples, and measure flushes and a compaction.").
		Default("0").Float64Var(&o.Churn)
	cmd.Flag("patience", "Maximum time for each start and stop.").Default("30m").DurationVar(&o.Patience)
	w := addServerFlags(cmd)
	return cmd, func(ctx context.Context, out io.Writer) error {
		return w.run(&o.Options, out, func() error { return compare.Capacity(ctx, o) })
	}
}
