// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package docs_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework"
)

// releasingPage has the table that maps versions to commits.
const releasingPage = "docs/contributing/releasing.md"

// releasedCommits returns the commits in the version table of the releasing page, oldest first.
func releasedCommits(t *testing.T) []string {
	t.Helper()
	commits := captures("(?m)^\\| \\d+\\.\\d+\\.\\d+ \\| `([0-9a-f]{7,})` \\|", read(t, releasingPage))
	require.NotEmpty(t, commits)
	return commits
}

func TestVersionTableMatchesReleases(t *testing.T) {
	assert.Equal(t, releasedCommits(t), framework.Releases)
}

// TestUserDocsNameNoCommit rejects the released commits on all pages but the releasing page and the
// performance figures, and any other word that looks like a commit outside code blocks. Sample output
// and backup names contain other hexadecimal IDs.
func TestUserDocsNameNoCommit(t *testing.T) {
	codeBlock := regexp.MustCompile("(?s)```.*?```")
	for _, page := range append(pages(t), "README.md", "SECURITY.md", "CHANGELOG.md", "UPGRADING-OLD-VERSIONS.md") {
		if page == releasingPage || page == "docs/background/performance.md" {
			continue
		}
		text := read(t, page)
		var named []string
		for _, commit := range releasedCommits(t) {
			named = append(named, captures("("+commit[:7]+")", text)...)
		}
		for _, word := range captures(`[^\w-]([0-9a-f]{7,12}|[0-9a-f]{40})\b`, codeBlock.ReplaceAllString(text, "")) {
			if strings.ContainsAny(word, "abcdef") && strings.ContainsAny(word, "0123456789") {
				named = append(named, word)
			}
		}
		assert.Empty(t, named, "%s must name versions instead of commits; see the table in %s", page, releasingPage)
	}
}

// TestCopiesOfVersion checks the files that cannot read the file VERSION, because they are used
// straight from the source tree.
func TestCopiesOfVersion(t *testing.T) {
	version := strings.TrimSpace(read(t, "VERSION"))
	for _, c := range []struct{ file, pattern string }{
		{"cluster/config/defaults.go", `Version = "(.*)"`},
		{"deploy/helm/Chart.yaml", `(?m)^version: (\S+)`},
		{"deploy/helm/Chart.yaml", `(?m)^appVersion: (\S+)`},
		{"deploy/kubernetes/kustomization.yaml", `newTag: (\S+)`},
		{"deploy/kubernetes-examples/import.yaml", `image: \S+:(\S+)`},
		{"deploy/kubernetes-examples/operator.yaml", `image: \S+:(\S+)`},
		{"deploy/kubernetes-examples/kube-prometheus-stack.yaml", `tag: (\S+)}`},
	} {
		assert.Equal(t, []string{version}, captures(c.pattern, read(t, c.file)), c.file)
	}

	// The image tags and file names in the guides must be those that make builds.
	const imageOrFile = `(?:deucalion[:-]|deucalion, tag: |newTag: )(v?\d+\.\d+\.\d+(?:-[a-z]+(?:\.\d+)?)?)`
	checked := 0
	for _, page := range append(pages(t), "README.md") {
		for _, copied := range captures(imageOrFile, read(t, page)) {
			assert.Equal(t, version, copied, page)
			checked++
		}
	}
	require.Positive(t, checked)
}

// TestImageBuildSeesVersion checks that "docker build" without arguments can read the file VERSION.
func TestImageBuildSeesVersion(t *testing.T) {
	assert.Contains(t, strings.Fields(read(t, ".dockerignore")), "!VERSION")
}
