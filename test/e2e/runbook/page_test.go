// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package runbook_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	recoveryPage = "recovery.md"
	nodesPage    = "nodes.md"
)

// procedure is the part of the manual that a test follows.
type procedure struct {
	t    *testing.T
	text string
}

// section returns the text from a heading to the next one. page is relative to docs/how-to.
func section(t *testing.T, page, anchor string) procedure {
	t.Helper()
	for _, part := range regexp.MustCompile(`(?m)^#+ `).Split(readPage(t, page), -1) {
		title, text, _ := strings.Cut(part, "\n")
		if anchorOf(title) == anchor {
			return procedure{t, text}
		}
	}
	t.Fatalf("%s has no section #%s", page, anchor)
	return procedure{}
}

func anchorOf(title string) string {
	words := regexp.MustCompile(`[^\w -]`).ReplaceAllString(title, "")
	return strings.ToLower(strings.ReplaceAll(words, " ", "-"))
}

func readPage(t *testing.T, page string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../../../docs/how-to", page))
	require.NoError(t, err)
	return string(text)
}

// command returns the arguments of the first "deucalion NAME" that the procedure prints. The
// arguments in own replace the page's example values, which must never reach a process.
func (p procedure) command(name string, own ...string) []string {
	p.t.Helper()
	printed := regexp.MustCompile(`deucalion ` + name + "\\b([^`#\n]*)").FindStringSubmatch(p.text)
	require.NotNil(p.t, printed, "no command %q in:\n%s", name, p.text)
	args := strings.Fields(name)
	for arg := range strings.FieldsSeq(printed[1]) {
		flag, _, hasValue := strings.Cut(arg, "=")
		switch {
		case hasValue:
			replaced := slices.ContainsFunc(own, func(x string) bool { return strings.HasPrefix(x, flag+"=") })
			require.True(p.t, replaced, "the test has no value for %s in %q", flag, printed[0])
		case strings.HasPrefix(arg, "--"):
			args = append(args, arg)
		}
	}
	return append(args, own...)
}
