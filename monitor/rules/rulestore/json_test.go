// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rulestore_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

func TestJSONStrings(t *testing.T) {
	for _, content := range []string{
		`\ud83d\udd25`, `\uD83D\uDD25\ud83d\udd25`, `http:\/\/a\/b`, `\\/`, `\\ud83d \ufffd \ud83d\udd25`, `\"\b\f\n\r\t\u0000`,
		"🔥", "\x7f", "a\u0085b", "a \u2028 b", "\u009f\ufeff\ufffd\uffff", "<<", "null", "~", "1", strings.Repeat("k", 2000),
	} {
		literal := `"` + content + `"`
		var want string
		require.NoError(t, json.Unmarshal([]byte(literal), &want))
		text := `{"name":"g","rules":[{"alert":"A","expr":"up","annotations":{` + literal + `:` + literal + `}}]}`
		g, err := load(text)
		require.NoError(t, err, text)
		require.Equal(t, map[string]string{want: want}, g.Rules[0].Annotations)

		again, err := load(string(g.YAML()))
		require.NoError(t, err)
		require.True(t, g.Equal(again), "%s", g.YAML())

		_, groups, err := rulestore.ParseFile("ns", []byte("\ufeff"+`{"groups":[`+text+`]}`))
		require.NoError(t, err)
		require.True(t, g.Equal(groups[0]), "%s", groups[0].YAML())
	}
}

func TestJSONHasTheMeaningOfYAML(t *testing.T) {
	const text = `{"name": "g", "interval": "1m", "query_offset": null, "limit": 3, "source_tenants": [],
		"align_evaluation_time_on_interval": false, "labels": {"a": 1.0, "b": true, "c": null, "d": 1e999},
		"rules": [{"alert": "A", "expr": 1, "for": "5m", "annotations": {}}]}`
	want, err := load("# This is not JSON.\n" + text)
	require.NoError(t, err)
	for _, text := range []string{text, "\t" + strings.ReplaceAll(text, ":", "\r\n\t:") + "\n\t"} {
		got, err := load(text)
		require.NoError(t, err)
		require.True(t, want.Equal(got), "%s", got.YAML())
	}
}

func TestInvalidJSONGroups(t *testing.T) {
	const head = "{\n" + `"name": "\ud83d\udd25\/",` + "\n" + `"rules": [{"record": "a", "expr": "up"}` + "\n"
	for _, c := range []struct{ text, want string }{
		{"null", "there is no content"},
		{"\n[]", "line 2: expected a rule group"},
		{head + `], "name": "h"}`, `line 4: the field "name" is repeated`},
		{head + `], "intervall": "1m"}`, `line 4: unknown field "intervall"`},
		{head + `], "interval": 60}`, "line 4: interval must be a duration"},
		{head + `], "labels": {"a": "1", "a": "2"}}`, "line 4: labels must be a mapping of distinct names"},
		{head + `], "labels": {` + strings.Repeat(`"a":1,`, 1000) + `"a":1}}`, "line 4: a mapping has more than 1000 keys"},
		{head + ", null]}", "line 4: expected a rule"},
		{head + `, {"alert": "B",` + "\n" + `"expr": "sum("}]}`, `line 5: rule 2 ("B"): could not parse expression`},
		{`{"name": "g"` + "\n" + `"limit": 1}`, "line 1: did not find expected ',' or '}'"},
		{`{"name": "g",` + "\n" + `"rules": [`, "line 2: did not find expected node content"},
		{head + `], "labels": {"a": "\ud83d"}}`, "line 4: a string has a \\u escape that is only half"},
		{head + `], "labels": {"a": "\udd25\ud83d"}}`, "only half of a surrogate pair"},
		{`{"name": "` + "\xff" + `"}`, "UTF-8"},
		{strings.Repeat("[", 200) + strings.Repeat("]", 200), "nested too deeply"},
		{`{"name": "` + strings.Repeat("x", rulestore.MaxGroupBytes) + `"}`, "exceed the limit"},
	} {
		_, err := load(c.text)
		require.ErrorContains(t, err, c.want, "%.200s", c.text)
	}
}
