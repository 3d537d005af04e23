// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package manifests_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"helm.sh/helm/v3/pkg/chartutil"
)

var update = flag.Bool("update", false, "write the files that are generated from values.yaml")

const referenceIntroduction = `# Helm values

This page is generated from [values.yaml](../../deploy/helm/values.yaml). The [Kubernetes guide](../how-to/kubernetes.md) has examples.
`

// TestGeneratedFiles checks the reference of the values, and the chart's copy of their defaults.
func TestGeneratedFiles(t *testing.T) {
	text, err := os.ReadFile(chartDir + "/values.yaml")
	require.NoError(t, err)
	values, err := chartutil.ReadValues(text)
	require.NoError(t, err)
	defaults, err := json.MarshalIndent(values, "", "  ")
	require.NoError(t, err)
	for path, want := range map[string]string{
		chartDir + "/files/defaults.json":        string(defaults) + "\n",
		"../../../docs/reference/helm-values.md": referenceIntroduction + valueTables(t, string(text), values),
	} {
		if *update {
			require.NoError(t, os.WriteFile(path, []byte(want), 0o644))
		}
		got, err := os.ReadFile(path)
		require.NoError(t, err)
		require.Equal(t, want, string(got), "run: go test -C test/deploy/manifests -update")
	}
}

// valueTables turns values.yaml into Markdown. "##" starts a table, and a comment describes the keys
// up to the next comment or empty line. A top-level key without a comment only groups other keys.
func valueTables(t *testing.T, text string, values map[string]any) string {
	t.Helper()
	var (
		out            strings.Builder
		group, comment string
		inComment      bool
		keyLine        = regexp.MustCompile(`^(  )?(\w+):`)
	)
	row := func(name string, value any) {
		require.NotEmpty(t, comment, "%s needs a comment", name)
		encoded, err := json.Marshal(value)
		require.NoError(t, err)
		fmt.Fprintf(&out, "| `%s` | `%s` |%s |\n", name, encoded, comment)
	}
	for line := range strings.Lines(text) {
		words, isComment := strings.CutPrefix(strings.TrimSpace(line), "#")
		key := keyLine.FindStringSubmatch(line)
		switch {
		case strings.HasPrefix(line, "## "):
			fmt.Fprintf(&out, "\n%s\n| Value | Default | Meaning |\n|---|---|---|\n", line)
		case isComment && inComment:
			comment += words
		case isComment, words == "":
			comment = words
		case key == nil:
		case key[1] == "" && comment == "":
			group = key[2]
			require.IsType(t, values, values[group], "%s needs a comment", group)
		case key[1] == "":
			group = ""
			row(key[2], values[key[2]])
		case group != "":
			row(group+"."+key[2], values[group].(map[string]any)[key[2]])
		}
		inComment = isComment
	}
	return out.String()
}
