// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/alecthomas/kingpin/v2"
)

// outputFlag adds --output, and returns a function that reports whether it selects JSON.
func outputFlag(app *kingpin.Application) (asJSON func() bool) {
	format := app.Flag("output", "Output format: text or json.").Short('o').Default("text").Enum("text", "json")
	return func() bool { return *format == "json" }
}

func printJSON(w io.Writer, value any) error {
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	e.SetEscapeHTML(false)
	return e.Encode(value)
}

// orEmpty returns a slice that JSON encodes as [] rather than null.
func orEmpty[T any](list []T) []T { return append([]T{}, list...) }

// formatBytes returns a size in the largest binary unit that fits.
func formatBytes(n int64) string {
	size, units := float64(n)/1024, []string{"KiB", "MiB", "GiB", "TiB"}
	for ; size >= 1024 && len(units) > 1; size /= 1024 {
		units = units[1:]
	}
	return fmt.Sprintf("%.1f %s", size, units[0])
}

// formatTime formats a timestamp in milliseconds as RFC 3339.
func formatTime(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }

func commandLogger(w io.Writer) *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }
