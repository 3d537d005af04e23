// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"errors"
	"io"
	"slices"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/test/bench/compare"
)

// textCommand registers the "text" command.
func textCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	cmd := app.Command("text", "Compare the import and export of samples as text with VictoriaMetrics.")
	var o compare.Options
	cmd.Flag("victoria", "Path of the victoria-metrics binary.").Required().StringVar(&o.Victoria)
	nodes := cmd.Flag("nodes", "Number of nodes.").Default("3").Int()
	sizes := cmd.Flag("samples", "Number of samples. Repeat it to measure several.").Default("1000", "10000000").Ints()
	w := addServerFlags(cmd)
	return cmd, func(ctx context.Context, out io.Writer) error {
		if slices.Min(*sizes) < 1 {
			return errors.New("--samples must be positive")
		}
		return w.run(&o, out, func() error { return compare.Text(ctx, o, *nodes, *sizes) })
	}
}
