// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"encoding/json"
	"fmt"
	"io"

	"github.com/alecthomas/kingpin/v2"
)

// OutputFlag adds --output, and returns a function that reports whether it selects JSON.
func OutputFlag(app *kingpin.Application) (asJSON func() bool) {
	format := app.Flag("output", "Output format: text or json.").Short('o').Default("text").Enum("text", "json")
	return func() bool { return *format == "json" }
}

// PrintJSON prints value as one indented document.
func PrintJSON(w io.Writer, value any) error {
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	e.SetEscapeHTML(false)
	return e.Encode(value)
}

// PrintWarnings prints each warning on a line of its own.
func PrintWarnings(w io.Writer, warnings []string) {
	for _, text := range warnings {
		fmt.Fprintln(w, "warning:", Printable(text))
	}
}
