// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package rules_test

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// These tests replay the requests of clients whose code does not run here. Each names the source
// files and commits that it follows.

// The two groups are equivalent. Their rules inherit, override and repeat a label of the group.
const (
	labeledGroup = `{name: g, interval: 1s, query_offset: 1s, limit: 9, labels: {team: db}, rules: [
  {alert: A, expr: vector(1), for: 1h, keep_firing_for: 1m, annotations: {summary: s}},
  {record: b, expr: up, labels: {team: web}},
  {record: c, expr: up, labels: {team: db, tier: x}}]}`
	flatGroup = `{name: g, interval: 1s, query_offset: 1s, limit: 9, rules: [
  {alert: A, expr: vector(1), for: 1h, keep_firing_for: 1m, annotations: {summary: s}, labels: {team: db}},
  {record: b, expr: up, labels: {team: web}},
  {record: c, expr: up, labels: {team: db, tier: x}}]}`
)

// withRuleFile writes labeledGroup to a new rule file, and returns the flag that loads the file.
func withRuleFile(t *testing.T) (flag, file string) {
	t.Helper()
	dir := t.TempDir()
	config := writeFile(t, dir, "prometheus.yml", "global: {scrape_interval: 1s}\nrule_files: [rules.yml]")
	return "--config.file=" + config, writeFile(t, dir, "rules.yml", "groups: ["+labeledGroup+"]")
}

// grafana/grafana: pkg/services/ngalert/api/lotex_ruler.go at 03b26ef0, and, under
// public/app/features/alerting/unified, api/buildInfo.ts at 00adab36, api/ruler.ts at 08013e02 and
// rule-list/ruleMatching.ts at 22976f6b.
func TestGrafanaRequests(t *testing.T) {
	t.Parallel()
	config, file := withRuleFile(t)
	c := harness.Prepare(t, local.ClusterOptions{Flags: []string{enableAPI, config, "--cluster.island-after=5s"}})
	harness.Start(t, c)
	n := c.Followers(harness.Leader(t, c))[0]
	cl := harness.Clients(t, []*local.Server{n})[0]
	grafana := func(status int, method, body string, names ...string) string {
		t.Helper()
		return mustRequest(t, status, n, method, rulesPath(names...)+"?subtype=mimir", body)
	}
	requireRuleList := func() {
		t.Helper()
		var evaluated struct{ Groups []struct{ File, Name string } }
		harness.Await(t, deadline, "both groups", func(ctx context.Context) error {
			err := cl.Data(ctx, "/api/v1/rules", url.Values{"group_limit": {"40"}}, &evaluated)
			if err == nil && len(evaluated.Groups) != 2 {
				return fmt.Errorf("the groups are %v", evaluated.Groups)
			}
			return err
		})
		require.Contains(t, mustRequest(t, 200, n, "GET", "/api/v1/status/buildinfo", ""), `"ruler_config_api":"true"`)
		require.Contains(t, grafana(404, "GET", "", "test", "test"), "group does not exist")
		for _, g := range evaluated.Groups {
			require.YAMLEq(t, flatGroup, grafana(200, "GET", "", g.File, g.Name))
			require.YAMLEq(t, fmt.Sprintf("%q: [%s]", g.File, flatGroup), grafana(200, "GET", "", g.File))
		}
		require.YAMLEq(t, fmt.Sprintf("{%q: [%s], team: [%[2]s]}", file, flatGroup), grafana(200, "GET", ""))
	}
	grafana(202, "POST", labeledGroup, "team")
	require.Contains(t, grafana(400, "POST", flatGroup, file), "edit the file")
	require.Contains(t, grafana(400, "DELETE", "", file, "g"), "edit the file")
	requireRuleList()

	for _, other := range c.Followers(n) {
		require.NoError(t, other.Kill())
	}
	requireRuleList() // In island mode.
	mustRequest(t, 503, n, "GET", "/ready", "")
}

// grafana/mimir, under pkg/mimirtool: client/rules.go at 07fa60ef, client/client.go at 0e61762b and
// rules/compare.go at 0a9ad8fa. A sync lists all groups, posts those that differ from its files, and
// deletes those that its files lack.
func TestMimirtoolRequests(t *testing.T) {
	t.Parallel()
	config, _ := withRuleFile(t)
	n := startNode(t, enableAPI, config)
	header := http.Header{"User-Agent": {"mimirtool/3.0.0"}, "X-Scope-Orgid": {"anonymous"}}
	mimirtool := func(status int, method, body string, names ...string) string {
		t.Helper()
		return mustRequestWithHeader(t, status, n, method, "/prometheus"+rulesPath(names...), header, body)
	}
	const namespace, name = "team/größe 100%+", "a/b c"
	requireListing := func(groups string) {
		t.Helper()
		require.YAMLEq(t, fmt.Sprintf("%q: [%s]", namespace, groups), mimirtool(200, "GET", ""))
	}
	require.YAMLEq(t, "{}", mimirtool(200, "GET", ""), "a sync would try to delete the group of the rule file")

	// A second sync changes nothing only if the listing keeps the white space of expressions, and
	// adds neither defaults nor empty maps.
	const alert = `{name: h, query_offset: 1m, limit: 5, rules: [{alert: A, expr: "up\n== 0\n", for: 5m, labels: {a: "on"}}]}`
	const alertAsSent = `name: h
query_offset: 1m
limit: 5
rules:
    - alert: A
      expr: |
        up
        == 0
      for: 5m
      labels:
        a: "on"
`
	created, updated := group(name, "a", "vector(1)"), group(name, "a", "vector(2)")
	mimirtool(202, "POST", created, namespace)
	mimirtool(202, "POST", alertAsSent, namespace)
	requireListing(created + "," + alert)

	mimirtool(202, "POST", updated, namespace)
	mimirtool(202, "DELETE", "", namespace, "h")
	requireListing(updated)
	require.YAMLEq(t, updated, mimirtool(200, "GET", "", namespace, name))
	awaitResult(t, n, "a == 2")
	mimirtool(202, "DELETE", "", namespace, name)
	const federated = "{name: x, source_tenants: [a], rules: [{record: x, expr: up}]}"
	require.Contains(t, mimirtool(400, "POST", federated, namespace), "source_tenants is not supported")

	// mimirtool does not compare the labels of a group. It posts a change to them only because the
	// listing shows them on the rules, which therefore differ from those in the file.
	dir := t.TempDir()
	for _, labels := range []string{"labels: {team: a},", "labels: {team: b},", ""} {
		text := "{name: g, " + labels + " rules: [{record: r, expr: up}]}"
		mimirtool(202, "POST", text, namespace)
		requireListing("{name: g, rules: [{" + labels + " record: r, expr: up}]}")
		require.YAMLEq(t, text, mustCall(t, 200, n, "GET", "", namespace, "g"))
		writeFile(t, dir, "a.yml", "namespace: "+namespace+"\ngroups: ["+text+"]")
		deucalion(t, 0, "rules", "diff", "--check", "--url="+n.Addr, dir)
	}

	// ovh/terraform-provider-mimirtool refreshes a namespace with this call, also after its deletion
	// (internal/provider/ruler_namespace_resource.go at 02c220ea).
	mimirtool(202, "POST", labeledGroup, "managed")
	require.YAMLEq(t, "managed: ["+labeledGroup+"]", mimirtool(200, "GET", "", "managed"))
	mimirtool(202, "DELETE", "", "managed")
	require.YAMLEq(t, "{}", mimirtool(200, "GET", "", "managed"))
}

func TestOtherClientRequests(t *testing.T) {
	t.Parallel()
	n := startNode(t, enableAPI)
	const base = "/prometheus/config/v1/rules"

	// grafana/alloy: internal/component/common/kubernetes/mimir_rule_group_diff.go at 1fbc78c1.
	t.Run("Alloy", func(t *testing.T) {
		// Older releases stored the flat form. The sync that replaces it must keep the alerts.
		mustRequest(t, 202, n, "POST", base+"/alloy%2Fdb", flatGroup)
		activeAt := awaitResult(t, n, "ALERTS_FOR_STATE")
		mustRequest(t, 202, n, "POST", base+"/alloy%2Fdb", labeledGroup)
		require.YAMLEq(t, "alloy/db: ["+labeledGroup+"]", mustRequest(t, 200, n, "GET", base, ""))
		awaitEvaluation(t, n, "ALERTS_FOR_STATE")
		require.Equal(t, activeAt, awaitResult(t, n, "ALERTS_FOR_STATE"))
	})
	// fgouteroux/terraform-provider-mimir: mimir/resource_mimir_rule_group_alerting.go at 017fea8f.
	// Later versions also send the labels of the group.
	t.Run("Terraform", func(t *testing.T) {
		mustRequest(t, 202, n, "POST", base+"/default", labeledGroup)
		require.YAMLEq(t, labeledGroup, mustRequest(t, 200, n, "GET", base+"/default/g", ""))
		mustRequest(t, 202, n, "DELETE", base+"/default/g", "")
		mustRequest(t, 404, n, "GET", base+"/default/g", "")
	})
	// pyrra-dev/pyrra: mimir/client.go and mimir/rulegroup.go at 093db06e.
	t.Run("Pyrra", func(t *testing.T) {
		mustRequest(t, 200, n, "GET", "/ready", "")
		mustRequest(t, 202, n, "POST", base+"/slo", group("slo", "errors", "up"))
		mustRequest(t, 202, n, "DELETE", base+"/slo", "")
	})
	// cloudflare/pint: ParseVersion in internal/parser/source/features.go at 631ef327.
	t.Run("pint", func(t *testing.T) {
		require.Regexp(t, `"version":"3\.\d+\.\d+"`, mustRequest(t, 200, n, "GET", "/api/v1/status/buildinfo", ""))
	})
}
