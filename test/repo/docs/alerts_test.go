// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package docs_test

import (
	"flag"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var update = flag.Bool("update", false, "write the files that are generated from the alerts and the inhibition rules")

const (
	shortAlerts     = "deploy/prometheus/deucalion-alerts.yml"
	optionalAlerts  = "deploy/prometheus/deucalion-optional-alerts.yml"
	allAlerts       = "deploy/prometheus/alerts.yml"
	discoveryAlerts = "deploy/helm/files/discovery-alerts.yml"
	inhibitRules    = "deploy/alertmanager/inhibit-rules.yml"
)

// TestGeneratedAlertFiles checks the copies of the alerts and the inhibition rules. Helm and
// Kustomize cannot read files outside their directories, and Alertmanager reads only one file.
func TestGeneratedAlertFiles(t *testing.T) {
	const mark = "# The rest of this file is generated.\n"
	after := func(name, separator string) string {
		_, rest, found := strings.Cut(read(t, name), separator)
		require.True(t, found, "%s lacks %q", name, separator)
		return runbookNote.ReplaceAllString(rest, "")
	}
	indent := func(text string) string { return regexp.MustCompile(`(?m)^.`).ReplaceAllString(text, "    $0") }
	short := "groups:\n" + after(shortAlerts, "\ngroups:\n")
	configMap := "  discovery-alerts.yml: |\n" + indent(read(t, discoveryAlerts)) + "  deucalion-alerts.yml: |\n" + indent(mark+short)
	for name, want := range map[string]string{
		allAlerts: short + "\n" + after(optionalAlerts, "\ngroups:\n"),

		"deploy/helm/files/deucalion-alerts.yml":       short,
		"deploy/kubernetes/configmap.yaml":             configMap,
		"deploy/compose/alertmanager/alertmanager.yml": "inhibit_rules:\n" + after(inhibitRules, "\ninhibit_rules:\n"),
	} {
		checkGenerated(t, name, mark, want)
	}
}

// checkGenerated checks that want follows the mark in the named file. With -update, it writes want.
func checkGenerated(t *testing.T, name, mark, want string) {
	t.Helper()
	start, got, found := strings.Cut(read(t, name), mark)
	require.True(t, found, "%s lacks %q", name, mark)
	if *update {
		require.NoError(t, os.WriteFile("../../../"+name, []byte(start+mark+want), 0o644))
		return
	}
	assert.Equal(t, want, got, "%s is outdated; run: go test ./test/repo/docs -update", name)
}

// TestInhibitedAlertsExist checks the names in the inhibition rules, such as Deucalion(A|B).
func TestInhibitedAlertsExist(t *testing.T) {
	known := captures(`alert: (\w+)`, read(t, shortAlerts)+read(t, optionalAlerts))
	for _, pattern := range captures(`alertname=~?"([^"]+)"`, read(t, inhibitRules)) {
		prefix, endings, _ := strings.Cut(strings.TrimSuffix(pattern, ")"), "(")
		for ending := range strings.SplitSeq(endings, "|") {
			assert.Contains(t, known, prefix+ending)
		}
	}
}
