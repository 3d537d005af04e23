// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"io"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/test/bench/compare"
)

// cardinalityCommand registers the "cardinality" command.
func cardinalityCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	cmd := app.Command("cardinality", "Measure the requests of the cardinality page on one node with a million series, in memory and in blocks.")
	var o compare.Options
	w := addServerFlags(cmd)
	return cmd, func(ctx context.Context, out io.Writer) error {
		return w.run(&o, out, func() error { return compare.Cardinality(ctx, o) })
	}
}
