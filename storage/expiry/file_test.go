// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package expiry

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding/unicode"
)

const example = `rules:
  - match: '{job="debug", env!="prod"}'
    retention: 2d
  - match: '{__name__=~".+:.+"}' # Recording rules.
    retention: 3y
  - match: '{"größe.max"="ä\n\""}'
    retention: forever
`

func mustParse(t *testing.T, text string) Policy {
	t.Helper()
	p, err := Parse([]byte(text))
	require.NoError(t, err)
	return p
}

func TestParse(t *testing.T) {
	p := mustParse(t, example)
	text, err := json.Marshal(p.At(200_000_000))
	require.NoError(t, err)
	require.JSONEq(t, `[
		{"match": "{env!=\"prod\", job=\"debug\"}", "retention": "2d", "cutoff": 27200000},
		{"match": "{__name__=~\".+:.+\"}", "retention": "3y", "cutoff": -94408000000},
		{"match": "{\"größe.max\"=\"ä\\n\\\"\"}", "retention": "forever"}]`, string(text))
	var decoded Policy
	require.NoError(t, json.Unmarshal(text, &decoded))
	require.Equal(t, p.Hash(), decoded.Hash())
	require.EqualValues(t, 27200000, decoded[0].Cutoff)
	require.Equal(t, NoCutoff, decoded[2].Cutoff)
	require.Equal(t, "ba7a48eed9936c08", p.Hash(), "nodes of different versions compare the hash")
	require.Empty(t, mustParse(t, "rules: []"))
}

// Nodes vote with the hash, so it must not depend on how the file was typed or saved.
func TestEquivalentFilesHaveOneHash(t *testing.T) {
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(example)
	require.NoError(t, err)
	want := mustParse(t, example).Hash()
	for name, text := range map[string]string{
		"CRLF":             strings.ReplaceAll(example, "\n", "\r\n"),
		"byte order mark":  "\ufeff" + example,
		"UTF-16":           utf16,
		"document markers": "---\n" + example + "---\n",
		"other units":      strings.Replace(example, "2d", "48h", 1),
		"matcher order":    strings.Replace(example, `job="debug", env!="prod"`, `env != "prod",job="debug",`, 1),
	} {
		require.Equal(t, want, mustParse(t, text).Hash(), name)
	}
	require.NotEqual(t, want, mustParse(t, strings.Replace(example, "2d", "3d", 1)).Hash())
	require.NotEqual(t, want, mustParse(t, strings.Replace(example, "env!=", "env=", 1)).Hash())
}

func TestParseRejectsMistakes(t *testing.T) {
	rule := func(match, retention string) string {
		return "- match: " + match + "\n  retention: " + retention + "\n"
	}
	var many strings.Builder
	for i := range maxRules + 1 {
		many.WriteString(rule(fmt.Sprint("m", i), "1d"))
	}
	for text, want := range map[string]string{
		"":                                   "the file is empty",
		"# rules:\n":                         "the file is empty",
		"rules:\n":                           `line 1: "rules" must be a list`,
		"rule: []":                           `line 1: unknown key "rule"`,
		"rules:\u00a0[]":                     "non-breaking spaces",
		"groups: []":                         `unknown key "groups"`,
		rule("up", "1d"):                     `line 1: expected "rules:"`,
		"rules: []\nrules: []":               `line 2: the key "rules" is repeated`,
		"rules: []\n---\nrules: []":          "only one YAML document",
		"rules:\n\t- match: up":              "indent with spaces",
		"rules:\n- match: up":                `line 2: the key "retention" is missing`,
		"rules:\n- retention: 1d":            `line 2: the key "match" is missing`,
		"rules:\n" + rule(`{a="b"}`, "1d"):   `line 2: "match" must be one selector in single quotes`,
		"rules:\n" + rule("", "1d"):          `"match" must be one selector`,
		"rules:\n" + rule("[a, b]", "1d"):    `"match" must be one selector`,
		"rules:\n" + rule("'{}'", "1d"):      "the selector is empty",
		"rules:\n" + rule("job=x", "1d"):     "line 2: invalid selector",
		"rules:\n" + rule("up[5m]", "1d"):    "invalid selector",
		"rules:\n" + rule(`a{b=~"("}`, "1d"): "invalid selector",
		"rules:\n" + rule("up", "30"):        `line 3: invalid retention "30"`,
		"rules:\n" + rule("up", "-1d"):       "invalid retention",
		"rules:\n" + rule("up", "999y"):      "invalid retention",
		"rules:\n" + rule("up", ""):          "invalid retention",
		"rules:\n" + rule("up", "6m"):        "m means minutes",
		"rules:\n" + rule("up", "0"):         `"forever" means no limit`,
		"rules:\n" + many.String():           "101 rules",
		strings.Repeat("#", MaxFileBytes+1):  "larger than",

		"rules:\n" + rule("up", "1d") + rule(`up{keep="yes"}`, "3y"):                 "line 4: the rule for",
		"rules:\n" + rule(`up{a="`+strings.Repeat("x", maxSelectorBytes)+`"}`, "1d"): "selectors are longer",
	} {
		_, err := Parse([]byte(text))
		require.ErrorContains(t, err, want, "%.80q", text)
	}
}

func TestWarnings(t *testing.T) {
	file := func(retention string) []byte { return []byte(strings.Replace(example, "3y", retention, 1)) }
	for written, want := range map[string][2]string{"84m": {"1h24m", "7y"}, "120m": {"2h", "10y"}, "1y6m": {"365d6m", "1y186d"}} {
		mustParse(t, string(file(written)))
		require.Equal(t, []string{
			"line 5: the retention " + written + " is read as " + want[0] + ", because m means minutes; if you meant months, write " + want[1],
		}, Warnings(file(written)))
	}
	for _, written := range []string{"2h", "1h24m", "1440m", "1y0m", "7y", "forever", "[", "999y6m"} {
		require.Empty(t, Warnings(file(written)), written)
	}
}

func TestMergeKeys(t *testing.T) {
	const first = "rules:\n- &a {match: a, retention: 2d}\n"
	want := mustParse(t, first+"- {match: b, retention: 2d}").Hash()
	for _, rule := range []string{"{<<: *a, match: b}", "{match: b, <<: [*a, {retention: 9d}]}", "&b {match: b, <<: [*b, *a]}"} {
		require.Equal(t, want, mustParse(t, first+"- "+rule).Hash(), rule)
	}
	_, err := Parse([]byte(first + "- {match: b, <<: [*a, {retension: 9d}]}"))
	require.ErrorContains(t, err, `unknown key "retension"`)
}
