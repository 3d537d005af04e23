// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bufio"
	"io"
	"regexp"
	"strings"
)

// CSV prints comma-separated values. Unlike encoding/csv, it also quotes semicolons and tabs, at which
// spreadsheets split in some locales, and which could then start a formula.
type CSV struct{ w *bufio.Writer }

// NewCSV returns a CSV that prints to w.
func NewCSV(w io.Writer) CSV { return CSV{bufio.NewWriter(w)} }

// Row adds a row. Cells with users' text must have passed through SpreadsheetText.
func (c CSV) Row(cells []string) {
	for i, cell := range cells {
		if i > 0 {
			_ = c.w.WriteByte(',') // Flush returns the error.
		}
		if strings.ContainsAny(cell, "\",;\t\r\n") {
			cell = `"` + strings.ReplaceAll(cell, `"`, `""`) + `"`
		}
		_, _ = c.w.WriteString(cell)
	}
	_ = c.w.WriteByte('\n')
}

// Flush prints the rows.
func (c CSV) Flush() error { return c.w.Flush() }

// The web UI has the same patterns in ui/src/query/csv.ts.
var (
	formula = regexp.MustCompile(`(?i)^\s*[=+\-@]|^[\t\r\n']|^\s*(true|false|#n/a)\s*$`)
	// numeric matches numbers, amounts, dates and times, if the text also has a digit.
	numeric = regexp.MustCompile(`(?i)^[\d\s.,:/()%$€£¥+-]+(e[+-]?\d+|[ap]m?)?$|` +
		`^[\d\s./-]*(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)(uary|ruary|ch|il|e|y|ust|t|tember|ober|ember)?[\d\s.,/-]*$`)
	unchanged = regexp.MustCompile(`^(0|[1-9]\d{0,10}|(\d+\.){3}\d+:\d+)$`)
)

// SpreadsheetText puts an apostrophe before a text that a spreadsheet would evaluate or convert. A text
// that starts with an apostrophe gets one too, so that a program can always remove the first.
func SpreadsheetText(text string) string {
	converted := strings.ContainsAny(text, "0123456789") && numeric.MatchString(text) && !unchanged.MatchString(text)
	if converted || formula.MatchString(text) {
		return "'" + text
	}
	return text
}
