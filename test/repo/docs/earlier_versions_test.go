// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package docs_test

import (
	"io/fs"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestEarlierVersionsStayOnTheirPages keeps the manual about the current version, so that an
// operator finds everything about an earlier one in the changelog and the upgrade guide.
func TestEarlierVersionsStayOnTheirPages(t *testing.T) {
	const changelog = "CHANGELOG.md"
	allowed := []string{
		changelog, "UPGRADING-OLD-VERSIONS.md", releasingPage, "docs/background/status.md", "docs/how-to/upgrade.md",
		"docs/background/performance.md", // A figure names the version that was measured.
	}
	// Whole dotted words are compared, so neither the address 10.0.1.0 nor a library's v0.4.0
	// counts as a release.
	const dottedWord = `(\w+(?:\.\d+)+)`

	current := strings.TrimSpace(read(t, "VERSION"))
	released := captures(`(?m)^\| (\d+\.\d+\.\d+) \|`, read(t, releasingPage))
	require.NotEmpty(t, released)
	topLevel, err := fs.Glob(repository, "*.md")
	require.NoError(t, err)

	for _, page := range append(pages(t), topLevel...) {
		if slices.Contains(allowed, page) {
			continue
		}
		for i, line := range strings.Split(read(t, page), "\n") {
			for _, word := range captures(dottedWord, line) {
				if word != current && slices.Contains(released, word) {
					t.Errorf("%s:%d names the earlier version %s; move the fact to %s, or write v%[3]s if it is a library's version",
						page, i+1, word, changelog)
				}
			}
		}
	}
}
