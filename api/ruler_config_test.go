// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/url"
	"strings"
	"testing"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

const rulesPath = "/config/v1/rules"

// storeCluster implements rulestore.Cluster and schedule.Cluster.
type storeCluster struct{ api.Requests }

func (c storeCluster) Put(ctx context.Context, term uint64, changes kv.Changes) error {
	return fsm.KVWriter{Proposer: c.Requests}.Put(ctx, term, changes)
}

func withRulesAPI(c *api.Config) {
	c.RuleGroups.Enable, c.RuleGroups.Store = true, newRuleStore(c)
}

func newRuleStore(c *api.Config) *rulestore.Store {
	return rulestore.New(storeCluster{c.Cluster.Requests}, c.FSM, func(g rulestore.Group) error {
		return g.Validate(model.UTF8Validation, c.Parser)
	})
}

func ruleGroup(name string) string {
	return fmt.Sprintf("name: %q\nrules:\n- record: a\n  expr: up\n", name)
}

func requireResponse(t *testing.T, r response, code int, contentType, text string) {
	t.Helper()
	require.Equal(t, code, r.code, r.text)
	require.Contains(t, r.header.Get("Content-Type"), contentType)
	require.Contains(t, r.text, text)
}

// The codes, content types and texts are those that Grafana and mimirtool depend on.
func TestRulerConfig(t *testing.T) {
	i := newInstance(t, withRulesAPI)
	requireResponse(t, i.get("/api/v1/status/buildinfo"), 200, "json", `"features":{"ruler_config_api":"true"}`)
	requireResponse(t, i.get("/api/v1/status/buildinfo"), 200, "json", `"version":"3.0.0"`)
	requireResponse(t, i.get(rulesPath+"/test/test?subtype=mimir"), 404, "text/plain", "group does not exist")
	requireResponse(t, i.get(rulesPath+"/a"), 200, "yaml", "{}")
	requireResponse(t, i.get(rulesPath), 200, "yaml", "{}")

	requireResponse(t, i.do("POST", rulesPath+"/a", ruleGroup("g"), "X-Scope-OrgID", "x"), 202, "json", `"status":"success"`)
	require.Equal(t, 202, i.do("POST", "/prometheus"+rulesPath+"/a", ruleGroup("h"), "Content-Type", "application/x-www-form-urlencoded").code)
	require.Equal(t, 202, i.do("POST", rulesPath+"/ab", `{"name":"g","rules":[{"record":"b","expr":"up"}]}`).code)
	require.YAMLEq(t, ruleGroup("g"), i.get(rulesPath+"/a/g").text)
	const a = "a: [{name: g, rules: [{record: a, expr: up}]}, {name: h, rules: [{record: a, expr: up}]}]\n"
	const ab = "ab: [{name: g, rules: [{record: b, expr: up}]}]\n"
	require.YAMLEq(t, a, i.get(rulesPath+"/a").text)

	// None of these changes anything.
	requireResponse(t, i.do("POST", rulesPath+"/a", ruleGroup("g")+"- alert: B\n  expr: (\n"), 400, "text/plain", `line 6: rule 2 ("B"): could not parse`)
	requireResponse(t, i.do("POST", rulesPath+"/a", strings.Repeat("#", 1<<20+1)), 413, "text/plain", "limit of 1048576 bytes")
	requireResponse(t, i.do("POST", rulesPath+"/a/g", ruleGroup("g")), 405, "text/plain", "POST it to")
	requireResponse(t, i.do("POST", "/api/v1/rule_groups", `{"delete":[{"namespace":"a","name":"g"}],"set":[{"namespace":"a","name":"x"}]}`),
		400, "json", "no rules")
	for path, code := range map[string]int{"": 405, "/": 400, "/a/": 400, "/a/.": 404, "/a/g/..": 400, "/a/x": 404, "/x": 404, "/a%00g": 404} {
		require.Equal(t, code, i.do("DELETE", rulesPath+path, "").code, path)
	}
	require.Equal(t, 403, i.do("DELETE", rulesPath+"/a", "", "Origin", "http://other", "Sec-Fetch-Site", "cross-site").code)
	require.YAMLEq(t, a+ab, i.get("/prometheus"+rulesPath).text)

	require.Equal(t, 202, i.do("DELETE", rulesPath+"/a/g", "").code)
	require.Equal(t, 404, i.get(rulesPath+"/a/g").code)
	require.Equal(t, 200, i.get(rulesPath+"/a/h").code)
	require.Equal(t, 202, i.do("DELETE", rulesPath+"/a", "").code)
	require.YAMLEq(t, ab, i.get(rulesPath).text)
}

func TestRulerConfigAcceptsJSONEscapes(t *testing.T) {
	i := newInstance(t, withRulesAPI)
	const body = `{"name": "g", "rules": [{"alert": "A", "expr": "up \/ 2", "annotations": {"summary": "\ud83d\udd25"}}]}`
	requireResponse(t, i.do("POST", rulesPath+"/a", body), 202, "json", "success")
	require.YAMLEq(t, "{name: g, rules: [{alert: A, expr: up / 2, annotations: {summary: 🔥}}]}", i.get(rulesPath+"/a/g").text)
}

func TestRulerConfigIsOffByDefault(t *testing.T) {
	i := newInstance(t, nil)
	require.NotContains(t, i.get("/api/v1/status/buildinfo").text, "features")
	for _, r := range []response{i.get(rulesPath), i.do("POST", rulesPath+"/a", ruleGroup("g")), i.do("POST", "/api/v1/rule_groups", "{}")} {
		requireResponse(t, r, 501, "", "--web.enable-rules-api")
	}
}

func TestRulerConfigNamesAndRoles(t *testing.T) {
	for _, prefix := range []string{"", "/prometheus", "/a/b"} {
		i := newInstance(t, func(c *api.Config) {
			withRulesAPI(c)
			withRoles(t, "users: {editor: [rules], others: [read, write, backup], writer: [write]}")(c)
			c.Site.RoutePrefix = prefix
		})
		editor, others := i.as(user("editor")), i.as(user("others"))
		for _, name := range []string{"a/b", "/", "/a//", " a b ", "100%", "%2F", "a+b", ".", "..", "../../-/quit", "größe/数据", "a?b#c;d", `a\b`, "x/values", "*"} {
			for _, base := range []string{prefix + rulesPath, prefix + "/prometheus" + rulesPath} {
				namespace := base + "/" + url.PathEscape(name)
				group := namespace + "/" + url.PathEscape(name)
				require.Equal(t, 403, others.do("POST", namespace, ruleGroup(name)).code, namespace)
				require.Equal(t, 202, editor.do("POST", namespace, ruleGroup(name)).code, namespace)
				require.Equal(t, 403, i.as(user("writer")).get(group).code, group)
				require.YAMLEq(t, ruleGroup(name), editor.get(group).text)
				var all map[string][]rulefmt.RuleGroup
				require.NoError(t, yaml.Unmarshal([]byte(others.get(base).text), &all))
				require.Len(t, all, 1)
				require.Equal(t, name, all[name][0].Name)
				require.Equal(t, 403, others.do("DELETE", group, "").code, group)
				require.Equal(t, 202, editor.do("DELETE", group, "").code, group)
			}
		}
		// curl does not escape letters.
		require.Equal(t, 202, editor.do("POST", prefix+rulesPath+"/ü%2Fb", ruleGroup("g")).code)
		require.Equal(t, 200, editor.get(prefix+rulesPath+"/%C3%BC%2Fb/g").code)
		require.Equal(t, 400, editor.do("POST", prefix+rulesPath+"/../../../-/quit", "").code)
		require.Equal(t, 403, editor.get(prefix+"/api/v1/query?query=1").code)
		require.Equal(t, 403, others.do("POST", prefix+"/api/v1/rule_groups", "{}").code)
	}
}

func TestDeletedGroupsAreLogged(t *testing.T) {
	var log strings.Builder
	i := newInstance(t, func(c *api.Config) {
		withRulesAPI(c)
		c.RuleGroups.Store.Logger = slog.New(slog.NewTextHandler(&log, nil))
	})
	for _, name := range []string{"g", "h"} {
		require.Equal(t, 202, i.do("POST", rulesPath+"/a", ruleGroup(name)).code)
	}
	i.do("POST", "/api/v1/rule_groups", `{"delete":[{"namespace":"a","name":"h"},{"namespace":"a","name":"absent"}]}`)
	i.do("DELETE", rulesPath+"/a", "")
	require.Regexp(t, `^.*Deleted.* namespace=a group=h\n.*Deleted.* namespace=a group=g\n$`, log.String())
}
