// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package config

import (
	"regexp"
	"strings"

	"github.com/rogpeppe/go-internal/diff"
)

// maxDiffLines limits the lines that are shown for one file.
const maxDiffLines = 10000

var hunkHeader = regexp.MustCompile(`(?m)^@@ .*$`)

// FileDiff describes a file that differs between two bundles.
type FileDiff struct {
	Name string `json:"name"`
	// Change is "added", "changed" or "removed".
	Change string `json:"change"`
	// Lines are the changed settings in the style of a unified diff, with secrets redacted.
	Lines string `json:"lines,omitempty"`
	// Note says why there are no Lines.
	Note string `json:"note,omitempty"`
}

// Diff compares two bundles. It shows the settings of YAML and JSON files, but neither their
// comments, which can hold old passwords, nor the content of other files.
func Diff(from, to Bundle) []FileDiff {
	hiddenBefore, hiddenAfter := hiddenFiles(from), hiddenFiles(to)
	diffs := []FileDiff{}
	for _, name := range changedFiles(from, to) {
		d := FileDiff{Name: name, Change: "changed"}
		if _, existed := from[name]; !existed {
			d.Change = "added"
		}
		if _, exists := to[name]; !exists {
			d.Change = "removed"
		}
		if hiddenBefore[name] || hiddenAfter[name] {
			d.Note = "the content may be secret"
		} else {
			d.Lines, d.Note = diffSettings(from[name], to[name])
		}
		diffs = append(diffs, d)
	}
	return diffs
}

// hiddenFiles returns the files that may be secret as a whole. Those are all, if b cannot be parsed.
func hiddenFiles(b Bundle) map[string]bool {
	if named, err := collect(b); err == nil {
		return named.opaque
	}
	all := map[string]bool{}
	for name := range b {
		all[name] = true
	}
	return all
}

func diffSettings(from, to []byte) (lines, note string) {
	m := newMasker(numberedPlaceholders())
	before, beforeOK := m.render(from)
	after, afterOK := m.render(to)
	switch {
	case !beforeOK || !afterOK:
		return "", "the content is not a YAML or JSON document"
	case before == after:
		return "", "only comments or formatting differ"
	}
	unified := string(diff.Diff("", []byte(before), "", []byte(after)))
	if strings.Count(unified, "\n") > maxDiffLines {
		return "", "the change is too large to show"
	}
	// Hunks have no line numbers, because the rendered text lacks the comments of the user's file.
	hunks := hunkHeader.ReplaceAllString(unified, "@@")
	return hunks[strings.Index(hunks, "@@"):], ""
}
