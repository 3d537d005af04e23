// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package textfile

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/filetest"
)

func TestYAMLFilesAsSaved(t *testing.T) {
	const text = "a: größe 😀\n"
	files := []string{"\ufeff\ufeff" + text, "---\n# Header\n---\n" + text + "---\n", text + "...\n"}
	files = slices.AppendSeq(files, maps.Values(filetest.AsSaved(text)))
	for _, file := range files {
		value, err := ParseYAML([]byte(file), DecodeYAML[struct{ A string }])
		require.NoError(t, err, "%q", file)
		require.Equal(t, "größe 😀", value.A)
		root, err := ParseYAML([]byte(file), YAMLRoot)
		require.NoError(t, err, "%q", file)
		require.Equal(t, value.A, root.Content[1].Value)
	}
}

func TestErrorsNameTheCause(t *testing.T) {
	for file, want := range map[string]string{
		"a:\n# M\xfcller":               "line 2: invalid UTF-8",
		"\xff\xfea\x00:":                "truncated",
		"\xff\xfe\x00\x00a\x00\x00\x00": "line 1: zero byte",
		"a\x00:\x00":                    "UTF-16 with a byte order mark",
		"a:\n\tb: 1":                    "line 2 is indented with a tab",
		"# \u00a0\na:\n\u00a0b: 1":      "line 3 contains non-breaking spaces",
		"\u200ba: {}":                   "line 1 contains an invisible",
		"a: {b: “1”}":                   "typographic quotes",
		"a:\n  b: *x":                   "line 2: yaml: unknown anchor",
		"a: {}\n---\nb: 1":              "only one YAML document",
		"kind: PrometheusRule":          "line 1: field kind not found",
		"a:\n  b: 1 # \x1b":             "line 2 contains a control character (U+001B)",
		"```yaml\na: {}\n```":           "line 1 is a Markdown code fence",
		"a:\n  b：1":                     "line 2 contains punctuation that is not ASCII",
		"a:\r\n– b":                     "line 2 contains a typographic dash",
	} {
		_, err := ParseYAML([]byte(file), DecodeYAML[struct{ A map[string]int }])
		require.ErrorContains(t, err, want, "%q", file)
	}
}

// The two versions of the library report different lines, and often not that of the mistake.
func TestOddCharacterIsFoundInAnyLine(t *testing.T) {
	const text = "groups:\n  - name: a\n    interval: 1m\n    rules:\n      - alert: A\n        expr: up\n\n" +
		"        for: 1m\n        labels:\n          a: b\n      - alert: B\n        expr: up\n"
	type file struct {
		Groups []struct {
			Name, Interval string
			Rules          []struct {
				Alert, Expr, For string
				Labels           struct{ A string }
			}
		}
	}
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		for column := range len(line) - len(strings.TrimLeft(line, " ")) {
			for odd, cause := range map[string]string{"\u00a0": "non-breaking", "\u200b": "invisible", "\t": " tab"} {
				edited := slices.Clone(lines)
				edited[i] = line[:column] + odd + line[column+1:]
				saved := []byte(strings.Join(edited, "\n"))
				_, strictErr := ParseYAML(saved, DecodeYAML[file])
				require.Error(t, strictErr, "%q", saved)
				_, rootErr := ParseYAML(saved, YAMLRoot)
				for _, err := range []error{strictErr, rootErr} {
					if err == nil {
						continue // Root accepts any key.
					}
					require.ErrorContains(t, err, cause, "%q", saved)
					require.ErrorContains(t, err, fmt.Sprint("line ", i+1), "%q", saved)
				}
			}
		}
	}
}

func TestValidTextElsewhereIsNotBlamed(t *testing.T) {
	const text = "a: “x” – y\nb: |\n  z\n# \u00a0\n\nc: d\n"
	for _, message := range []string{"line 6: field c not found in type T", `6:4: group "a", rule 1: invalid`} {
		require.EqualError(t, ExplainYAML([]byte(text), errors.New(message)), message)
	}
}

func TestErrorsQuoteNoSecret(t *testing.T) {
	for text, want := range map[string]string{
		"hunter":                           "line 1: cannot unmarshal !!str into",
		"login: |\n  a\n  hunter":          "line 1: cannot unmarshal !!str into",
		"login: !hunter a":                 "line 1: cannot unmarshal into",
		"login: {password:hunter}":         "line 1: field password:<secret> not found",
		"login: {password: a,hunter}":      "line 1: field <secret> not found",
		"login: {\"a\\nhunter\"}":          "line 1: field <secret> not found",
		"login: {pasword: hunter}":         "line 1: field pasword not found",
		`{"login": {"pasword":"hunter"}}`:  "line 1: field pasword not found",
		"login:\n  password: *hunter":      "line 2: yaml: unknown anchor",
		"login:\n  password: !!int hunter": "line 2: yaml: cannot decode !!str as a !!int",
		"any:\n  password: {{hunter}}":     "line 2: yaml: invalid map key",
	} {
		_, err := ParseYAML([]byte(text), DecodeYAML[struct {
			Login struct{ Password string }
			Any   any
		}])
		require.ErrorContains(t, err, want, text)
		require.NotContains(t, err.Error(), "hunter")
	}
}
