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
	"sigs.k8s.io/yaml"
)

const (
	indexPage   = "docs/README.md"
	runbookPage = "docs/how-to/runbooks.md"
	runbookURL  = "https://github.com/deucaliondb/deucalion/blob/main/" + runbookPage
)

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
	const sourcePath = "[` ](?:\\./)?((?:api|cluster|cmd|deploy|fsm|history|internal|monitor|server|storage|test|ui)/[\\w./-]*)`"
	checked := 0
	for _, page := range append(pages(t), "README.md", "SECURITY.md") {
		for _, name := range captures(sourcePath, read(t, page)) {
			_, err := fs.Stat(repository, path.Clean(name))
			assert.NoError(t, err, page)
			checked++
		}
	}
	require.Positive(t, checked)
}

// TestEveryAlertHasRunbook checks that alerts and runbook entries correspond one to one, that each
// alert links to its entry, and that each entry is complete.
func TestEveryAlertHasRunbook(t *testing.T) {
	entries := map[string]string{}
	for _, section := range strings.Split(read(t, runbookPage), "\n### ")[1:] {
		name, body, _ := strings.Cut(section, "\n")
		entries[name] = body
	}
	files, err := fs.Glob(repository, "deploy/prometheus/*.yml")
	require.NoError(t, err)
	files = slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.yml") || name == allAlerts })
	require.NotEmpty(t, files)
	files = append(files, "deploy/helm/files/discovery-alerts.yml")

	for _, file := range files {
		var rules struct {
			Groups []struct {
				Rules []struct {
					Alert               string
					Labels, Annotations map[string]string
				}
			}
		}
		require.NoError(t, yaml.Unmarshal([]byte(read(t, file)), &rules), file)
		for _, group := range rules.Groups {
			for _, rule := range group.Rules {
				assert.Equal(t, runbookURL+"#"+strings.ToLower(rule.Alert), rule.Annotations["runbook_url"])
				for _, part := range []string{"Severity: " + rule.Labels["severity"], "Meaning:", "Impact:", "Diagnosis:", "Mitigation:"} {
					assert.Contains(t, entries[rule.Alert], part, "entry for %s in %s", rule.Alert, runbookPage)
				}
				assert.Equal(t, file == optionalAlerts, strings.Contains(entries[rule.Alert], "[Optional]"), "optional mark of %s", rule.Alert)
				delete(entries, rule.Alert)
			}
		}
	}
	assert.Empty(t, entries, "%s has entries for alerts that do not exist", runbookPage)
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
