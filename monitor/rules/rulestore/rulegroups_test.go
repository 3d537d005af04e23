// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rulestore_test

import (
	"bytes"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

func load(text string) (rulestore.Group, error) {
	g, err := rulestore.Parse("ns", []byte(text))
	if err != nil {
		return g, err
	}
	return g, g.Validate(model.UTF8Validation, parser.NewParser(parser.Options{}))
}

func TestInvalidGroups(t *testing.T) {
	const head = "name: g\nrules:\n- record: a\n  expr: up\n"
	manyKeys := head + "labels:\n"
	for i := range 1001 {
		manyKeys += fmt.Sprintf("  k%d: v\n", i)
	}
	large := strings.Repeat("x", 100<<10)
	for _, c := range []struct{ text, want string }{
		{"", "there is no content"},
		{"- a", "line 1: expected a rule group"},
		{"name: g\n\trules: []", "line 2:"},
		{"groups: []", `line 1: expected a single group without "groups:"`},
		{head + "---\n" + head, "line 5: only one YAML document"},
		{"name: g", "line 1: the group has no rules"},
		{"rules: [{record: a, expr: up}]", "line 1: the group name is empty"},
		{"rules: []\nname: \"a\\0b\"", `line 2: the group name "a\x00b" contains a control character`},
		{"name: " + strings.Repeat("x", 256), "the limit is 255"},
		{head + "name: h", `line 5: the field "name" is repeated`},
		{head + "intervall: 1m", `line 5: unknown field "intervall"`},
		{head + "interval: 60", "line 5: interval must be a duration"},
		{head + "interval: 10ms", "line 5: the interval 10ms is shorter than the minimum of 1s"},
		{head + "source_tenants: [a]", "line 5: source_tenants is not supported"},
		{head + "remote_write: [{url: x}]", "line 5: remote_write is not supported"},
		{head + "evaluation_delay: 1m", "line 5: evaluation_delay is not supported; use query_offset"},
		{head + "align_evaluation_time_on_interval: true", "line 5: align_evaluation_time_on_interval is not supported"},
		{head + "- ~", "line 5: expected a rule"},
		{head + "- expr: up", `line 5: rule 2 (""): one of 'record' or 'alert' must be set`},
		{head + "- alert: B\n  expr: sum(", `line 6: rule 2 ("B"): could not parse expression`},
		{head + "- alert: B\n  expr: up\n  for: soon", "line 7: for must be a duration"},
		{head + "- alert: B\n  expr: up\n  annotations: {a: '{{ $x }}'}", `line 7: rule 2 ("B"): annotation "a"`},
		{head + "labels: {__name__: x}", "invalid label name: __name__"},
		{head + "labels: {a: !!binary /w==}", "line 5: binary values are not allowed"},
		{manyKeys, "more than 1000 keys"},
		{"name: g\nrules: &r [*r]", "nested too deeply"},
		{"name: g\nrules: [&r {record: a, expr: " + large + "}" + strings.Repeat(", *r", 10000) + "]", "exceed the limit"},
		{"labels: {a: " + large + "}\n" + head + strings.Repeat("- {record: a, expr: up}\n", 1000), "line 1: with these labels on each rule"},
	} {
		_, err := load(c.text)
		require.ErrorContains(t, err, c.want, "%.200s", c.text)
	}
}

// The stored form is in logs, snapshots and backups, so it can only gain fields that the previous
// release may ignore.
func TestStoredForm(t *testing.T) {
	g, err := load(`
name: g
interval: 90s
query_offset: 0s
limit: 3
labels: {team: db, severity: low}
source_tenants: []
evaluation_delay: 0s
align_evaluation_time_on_interval: false
rules:
- &base {alert: A, expr: 1, for: 5m, keep_firing_for: 1h, labels: {severity: high}, annotations: {n: 1.0}}
- {<<: *base, alert: B, for: 0s, annotations: {}}
`)
	require.NoError(t, err)
	changes, err := rulestore.Change{Set: []rulestore.Group{g}}.Encode(kv.Snapshot{})
	require.NoError(t, err)
	values, err := changes.Encoded()
	require.NoError(t, err)
	require.JSONEq(t, `{"namespace":"ns","name":"g","interval":"1m30s","query_offset":"0s","limit":3,"rules":[
		{"alert":"A","expr":"1","for":"5m","keep_firing_for":"1h","labels":{"severity":"high","team":"db"},"annotations":{"n":"1.0"}},
		{"alert":"B","expr":"1","keep_firing_for":"1h","labels":{"severity":"high","team":"db"}}],
		"group_labels":{"labels":{"severity":"low","team":"db"},"overrides":{"0":["severity"],"1":["severity"]}}}`, string(values["stored-rules/ns\x00g"]))
	again, err := load(string(g.YAML()))
	require.NoError(t, err)
	require.True(t, g.Equal(again), "%s", g.YAML())
}

// Clients read the YAML with the same library, which misreads some of its own output.
func TestYAMLRoundTrip(t *testing.T) {
	pieces := []string{"", " ", "\n", "\t", "\r", "a", "#", ": ", "- ", "<<", "~", "1", "true", "'", `"`, "ü", "\u2028", "\ufeff", "🔥", "---"}
	for _, a := range pieces {
		for _, b := range pieces {
			var groups []rulestore.Group
			want := map[string][]rulefmt.RuleGroup{}
			for _, c := range pieces {
				s := a + b + c
				g := rulestore.Group{ID: rulestore.ID{Namespace: s, Name: s}, Rules: []rulestore.Rule{{Expr: s, Annotations: map[string]string{s: s}}}}
				groups, want[s] = append(groups, g), []rulefmt.RuleGroup{g.Prometheus()}
			}
			var text bytes.Buffer
			require.NoError(t, rulestore.WriteYAML(&text, groups))
			var got map[string][]rulefmt.RuleGroup
			require.NoError(t, yaml.Unmarshal(text.Bytes(), &got), "%s", &text)
			require.Equal(t, want, got)
		}
	}
}

func TestYAML11ReadersGetStrings(t *testing.T) {
	for _, s := range []string{
		"y", "N", "yes", "No", "ON", "off", "True", "null", "~", "=", "<<", "1:30", "-1:30:00.5", "1_000", "0_", "0b1_0", "017",
		"0xFFFFFFFFFFFFFFFFFF", "1.0e+999", ".5_", ".inf", ".NaN", "2001-13-45", "2001-12-14 21:59:43.10 -5", "2001-12-14T21:59:43",
	} {
		g := rulestore.Group{ID: rulestore.ID{Name: s}, Rules: []rulestore.Rule{{Alert: s, Labels: map[string]string{s: s}}}}
		require.Equal(t, 4, strings.Count(string(g.YAML()), `"`+s+`"`), "%s", g.YAML())
	}
}

func TestDecodeChange(t *testing.T) {
	const g = `{"namespace":"a","name":"g","rules":[{"record":"r","expr":"up"}]}`
	c, err := rulestore.DecodeChange(strings.NewReader(`{"set":[` + g + `],"delete":[{"namespace":"b","name":"h"}]}`))
	require.NoError(t, err)
	require.Equal(t, "up", c.Set[0].Rules[0].Expr)
	require.Equal(t, []rulestore.ID{{Namespace: "b", Name: "h"}}, c.Delete)
	for want, text := range map[string]string{
		`unknown field "sett"`:           `{"sett":[]}`,
		`unknown field "source_tenants"`: `{"set":[{"source_tenants":["a"]}]}`,
		"must be arrays":                 `{"set":` + g + `}`,
		"after the JSON value":           `{}{}`,
		"has no expr":                    `{"set":[{"rules":[{}]}]}`,
		"more than 5000 groups":          `{"set":[` + strings.Repeat(g+",", 5000) + g + `]}`,
		"the limit is 1048576":           `{"set":[{"rules":[` + strings.Repeat("{},", 1<<19) + `{}]}]}`,
	} {
		_, err := rulestore.DecodeChange(strings.NewReader(text))
		require.ErrorContains(t, err, want)
	}
}

func TestLimitsOfAllGroups(t *testing.T) {
	groups := func(namespace string, n, bytes int) (out []rulestore.Group) {
		rules := []rulestore.Rule{{Record: "a", Expr: strings.Repeat("x", bytes)}}
		for i := range n {
			out = append(out, rulestore.Group{ID: rulestore.ID{Namespace: namespace, Name: fmt.Sprint(i)}, Rules: rules})
		}
		return out
	}
	apply := func(state kv.Snapshot, c rulestore.Change) error {
		changes, err := c.Encode(state)
		values, _ := changes.Encoded()
		maps.Copy(state, values)
		maps.DeleteFunc(state, func(_ string, v []byte) bool { return v == nil })
		return err
	}
	state := kv.Snapshot{}
	require.NoError(t, apply(state, rulestore.Change{Set: groups("a", rulestore.MaxGroups, 1)}))
	require.ErrorContains(t, apply(state, rulestore.Change{Set: groups("b", 1, 1)}), "5001 rule groups")
	require.NoError(t, apply(state, rulestore.Change{Set: groups("b", 1, 1), Delete: []rulestore.ID{{Namespace: "a", Name: "0"}}}))
	require.ErrorContains(t, apply(state, rulestore.Change{Set: groups("a", 17, 1<<20)[1:]}), "bytes of rule groups")

	// Changes through several nodes have exceeded the limit. Editing a group must still work.
	require.NoError(t, apply(state, rulestore.Change{Set: groups("b", 1, 2)}))
	state["stored-rules/c\x000"] = []byte("{}")
	require.NoError(t, apply(state, rulestore.Change{Set: groups("b", 1, 3)}))

	ambiguous := []rulestore.Group{{ID: rulestore.ID{Namespace: "a;b", Name: "c"}}, {ID: rulestore.ID{Namespace: "a", Name: "b;c"}}}
	require.ErrorContains(t, apply(kv.Snapshot{}, rulestore.Change{Set: ambiguous}), `would both be evaluated as "a;b;c"`)
}
