// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package yamlfile

import (
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding/unicode"
)

func TestFilesAsSaved(t *testing.T) {
	const text = "a: größe 😀\r\n"
	files := []string{text, "\ufeff" + text, "---\n# Header\n---\n" + text + "---\n", text + "...\n"}
	for _, order := range []unicode.Endianness{unicode.LittleEndian, unicode.BigEndian} {
		for _, mark := range []unicode.BOMPolicy{unicode.UseBOM, unicode.IgnoreBOM} {
			file, err := unicode.UTF16(order, mark).NewEncoder().String(text)
			require.NoError(t, err)
			files = append(files, file)
		}
	}
	for _, file := range files {
		value, err := Parse([]byte(file), Decode[struct{ A string }])
		require.NoError(t, err, "%q", file)
		require.Equal(t, "größe 😀", value.A)
		root, err := Parse([]byte(file), Root)
		require.NoError(t, err, "%q", file)
		require.Equal(t, value.A, root.Content[1].Value)
	}
}

func TestErrorsNameTheCause(t *testing.T) {
	for file, want := range map[string]string{
		"a:\n# M\xfcller":               "line 2: invalid UTF-8",
		"\xff\xfea\x00:":                "truncated",
		"\xff\xfe\x00\x00a\x00\x00\x00": "UTF-32",
		"a:\n\tb: 1":                    "line 2 is indented with a tab",
		"# \u00a0\na:\n\u00a0b: 1":      "line 3 contains non-breaking spaces",
		"\u200ba: {}":                   "line 1 contains an invisible",
		"a: {b: “1”}":                   "typographic quotes",
		"a:\n  b: *x":                   "(line 2)",
		"a: {}\n---\nb: 1":              "only one YAML document",
		"kind: PrometheusRule":          `content of "spec"`,
	} {
		_, err := Parse([]byte(file), Decode[struct{ A map[string]int }])
		require.ErrorContains(t, err, want, "%q", file)
	}
}
