// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package docs_test

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const indexPage = "docs/README.md"

// repository is the root of the source tree.
var repository = os.DirFS("../../..")

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := fs.ReadFile(repository, name)
	require.NoError(t, err)
	return string(text)
}

// pages returns the paths of all Markdown files in docs/.
func pages(t *testing.T) []string {
	t.Helper()
	var names []string
	require.NoError(t, fs.WalkDir(repository, "docs", func(name string, _ fs.DirEntry, err error) error {
		if path.Ext(name) == ".md" {
			names = append(names, name)
		}
		return err
	}))
	require.NotEmpty(t, names)
	return names
}

// captures returns the first capture group of every match of pattern in text.
func captures(pattern, text string) []string {
	var out []string
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		out = append(out, m[1])
	}
	return out
}

func TestIndexListsEveryPage(t *testing.T) {
	linked := captures(`\]\(([^)#]+)`, read(t, indexPage))
	for _, page := range pages(t) {
		if page != indexPage {
			assert.Contains(t, linked, strings.TrimPrefix(page, "docs/"), "add the page to %s", indexPage)
		}
	}
}

// TestSourcePathsExist checks every path in a code span that starts with a source directory.
func TestSourcePathsExist(t *testing.T) {
	const sourcePath = "[` ](?:\\./)?((?:api|cluster|cmd|deploy|fsm|history|internal|monitor|query|server|storage|test|ui)/[\\w./-]*)`"
	checked := 0
	for _, page := range append(pages(t), "README.md", "SECURITY.md", "CONTRIBUTING.md", "deploy/sharding/README.md") {
		for _, name := range captures(sourcePath, read(t, page)) {
			_, err := fs.Stat(repository, path.Clean(name))
			assert.NoError(t, err, page)
			checked++
		}
	}
	require.Positive(t, checked)
}

// TestMetricsExist checks that every metric that a page mentions is in the metrics reference, which
// is generated from a running node.
func TestMetricsExist(t *testing.T) {
	const metricName = `\b(deucalion_[a-z_]*[a-z])\b`
	known := captures(metricName, read(t, "docs/reference/metrics.md"))
	known = append(known, "deucalion_node") // a target label, not a metric
	for _, page := range pages(t) {
		for _, name := range captures(metricName, read(t, page)) {
			assert.True(t, slices.Contains(known, name), "%s mentions the unknown metric %s", page, name)
		}
	}
}
