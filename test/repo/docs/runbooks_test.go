// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package docs_test

import (
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"text/template"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"sigs.k8s.io/yaml"
)

const (
	runbookPage = "docs/how-to/runbooks.md"
	runbookURL  = "https://github.com/deucaliondb/deucalion/blob/main/" + runbookPage
)

var (
	// runbookNote matches a comment in an alert file that has Markdown for the runbook page.
	runbookNote = regexp.MustCompile(`(?m)^ *#> ?(.*)\n`)

	// identifier matches the parts of an annotation that the page sets as code.
	identifier = regexp.MustCompile(strings.Join([]string{
		"`[^`]+`", `"[^"]+"`,
		`\bDeucalion[A-Z]\w+`,     // alerts
		`--[\w.-]*\w`,             // flags
		`/(api|-)/[\w/]+`,         // routes
		`\b[a-z-]+(/\B|-\*)`,      // directories
		`\b[a-z]+_\w+`,            // metrics, fields and settings
		`\bdeucalion-\w+\.[a-z]+`, // systemd units
	}, "|"))
)

// TestRunbookPage generates an entry for each alert, and checks that the alert links to it.
func TestRunbookPage(t *testing.T) {
	files, err := fs.Glob(repository, "deploy/prometheus/*.yml")
	require.NoError(t, err)
	files = slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.yml") || name == allAlerts })
	require.NotEmpty(t, files)

	entries := map[string]string{}
	for _, file := range append(files, discoveryAlerts) {
		text := read(t, file)
		var rules struct{ Groups []struct{ Rules []alert } }
		require.NoError(t, yaml.Unmarshal([]byte(text), &rules), file)
		for _, group := range rules.Groups {
			for _, a := range group.Rules {
				assert.Equal(t, runbookURL+"#"+strings.ToLower(a.Alert), a.Annotations["runbook_url"])
				entries[a.Alert] = a.runbookEntry(t, text, file == optionalAlerts)
			}
		}
	}
	var page strings.Builder
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		page.WriteString("\n" + entries[name] + "\n")
	}
	checkGenerated(t, runbookPage, "<!-- The rest of this file is generated from the alert files. -->\n", page.String())
}

// TestReleasedRunbookLinks checks the anchors that the alerts of earlier releases link to.
func TestReleasedRunbookLinks(t *testing.T) {
	headings := captures(`(?m)^### (\w+)$`, strings.ToLower(read(t, runbookPage)))
	released := strings.Fields(read(t, "test/repo/docs/testdata/released-runbook-anchors.txt"))
	require.NotEmpty(t, released)
	for _, anchor := range released {
		assert.True(t, slices.Contains(headings, anchor), "released alerts link to %s#%s", runbookPage, anchor)
	}
}

type alert struct {
	Alert               string
	Labels, Annotations map[string]string
}

// runbookEntry returns the alert's section of the page. file is the text of its rule file.
func (a alert) runbookEntry(t *testing.T, file string, optional bool) string {
	t.Helper()
	_, source, found := strings.Cut(file, "- alert: "+a.Alert+"\n")
	require.True(t, found, a.Alert)
	source, _, _ = strings.Cut(source, "- alert: ")
	before, after, found := strings.Cut(source, " description: ")
	require.True(t, found, "%s has no description", a.Alert)

	severity := a.Labels["severity"]
	require.NotEmpty(t, severity, a.Alert)
	summary := "*" + annotationMarkdown(t, a.Annotations["summary"]) + "*"
	if severity != "warning" { // The page's introduction names this default.
		summary += " Severity: " + severity + "."
	}
	if optional {
		summary += " Optional."
	}
	// Notes before the description replace it, because the entry would otherwise give each step twice.
	action := cmp.Or(notesMarkdown(before), annotationMarkdown(t, a.Annotations["description"]))
	paragraphs := []string{"### " + a.Alert, summary, action, notesMarkdown(after)}
	paragraphs = slices.DeleteFunc(paragraphs, func(p string) bool { return p == "" })
	return strings.Join(paragraphs, "\n\n")
}

// notesMarkdown returns the runbook notes in source. It joins wrapped lines, because other tests
// look for commands and links within one line.
func notesMarkdown(source string) string {
	var text strings.Builder
	previous := ""
	for _, line := range captures(runbookNote.String(), source) {
		startsItem := strings.HasPrefix(line, "- ") || strings.HasPrefix(line, "|")
		if line == "" || previous == "" || startsItem {
			text.WriteString("\n" + line)
		} else {
			text.WriteString(" " + line)
		}
		previous = line
	}
	return strings.TrimSpace(text.String())
}

// annotationMarkdown expands an annotation with placeholders such as INSTANCE and N, sets its
// identifiers as code, and links the alerts that it names.
func annotationMarkdown(t *testing.T, annotation string) string {
	t.Helper()
	labels := map[string]string{}
	for _, name := range captures(`\$labels\.(\w+)`, annotation) {
		labels[name] = strings.ToUpper(name)
	}
	formats := template.FuncMap{}
	for name, placeholder := range map[string]string{
		"humanize": "N", "humanize1024": "N Gi", "humanizePercentage": "N%", "humanizeDuration": "DURATION", "humanizeTimestamp": "TIME",
	} {
		formats[name] = func(string) string { return placeholder }
	}
	parsed, err := template.New("").Funcs(formats).Parse(`{{ $labels := . }}{{ $value := "N" }}` + annotation)
	require.NoError(t, err)
	var text strings.Builder
	require.NoError(t, parsed.Execute(&text, labels))

	return identifier.ReplaceAllStringFunc(text.String(), func(name string) string {
		code := "`" + strings.Trim(name, "`\"") + "`"
		if strings.HasPrefix(name, "Deucalion") {
			return fmt.Sprintf("[%s](#%s)", code, strings.ToLower(name))
		}
		return code
	})
}
