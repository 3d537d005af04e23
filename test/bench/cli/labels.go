// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"io"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/test/bench/compare"
)

// labelsCommand registers the "labels" command.
func labelsCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	cmd := app.Command("labels", "Compare the CPU time of label and series calls on one node and a stock Prometheus, in memory and in a block.")
	var o compare.Options
	cmd.Flag("stock", "Path of the stock prometheus binary.").Default("prometheus").StringVar(&o.Stock)
	encoding := cmd.Flag("encoding", "Encoding of the responses.").Default("gzip").Enum("identity", "gzip")
	w := addServerFlags(cmd)
	return cmd, func(ctx context.Context, out io.Writer) error {
		return w.run(&o, out, func() error { return compare.Labels(ctx, o, *encoding) })
	}
}
