// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/admin"
	"github.com/deucaliondb/deucalion/fsm/deny"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/querystats"
)

func (i *instance) setReplicaLabel(t *testing.T) {
	settings := i.FSM.Settings()
	settings.MinVersion, settings.ReplicaLabels = entry.Level, "replica"
	_, err := i.Propose(t.Context(), entry.EncodeSettings(settings))
	require.NoError(t, err)
}

// deny adds a rule with the given names and values of parameters.
func (i *instance) deny(params ...string) response {
	form := url.Values{}
	for j := 0; j < len(params); j += 2 {
		form.Add(params[j], params[j+1])
	}
	return i.form(http.MethodPost, "/api/v1/admin/deny_rules/add", form.Encode())
}

func TestDenyRulesAreChecked(t *testing.T) {
	i := newInstance(t, nil)
	i.setReplicaLabel(t)
	i.write(t, "a", 1)
	i.write(t, "b", 1)
	for _, bad := range [][]string{
		{},
		{"selector", "{}"},
		{"selector", "rate(a[1m])"},
		{"pattern", "("},
		{"query", "sum("},
		{"query", " "},
		{"query", strings.Repeat("x", querystats.MaxWholeBytes+1)},
		{"query", "a", "pattern", "a"},
		{"selector", "a", "pattern", "a"},
		{"selector", "a", "selector", "b"},
		{"selector", "a", "for", "0"},
		{"selector", "a", "for", ""},
		{"selector", "a", "for", "31d"},
		{"selector", "a", "reason", strings.Repeat("x", 2000)},
		{"dashboard", "\xff"},
		{"selector", "a", "dry_run", "true"},
	} {
		require.Equal(t, http.StatusBadRequest, i.deny(bad...).code, bad)
	}
	doubtful := [][]string{
		{"selector", `{__name__=~".+"}`},
		{"selector", `{team!="x"}`},
		{"selector", `{job="j"}`},
		{"selector", `a{dc="x"}`},
		{"selector", `{replica="0"}`},
		{"pattern", "."},
		{"pattern", "slow|"},
	}
	for _, rule := range doubtful {
		require.Equal(t, http.StatusPreconditionRequired, i.deny(rule...).code, rule)
	}
	require.Empty(t, i.FSM.DenyRules().Rules)
	for _, rule := range doubtful {
		require.Equal(t, http.StatusOK, i.deny(append(rule, "allow_all", "true")...).code, rule)
	}

	var adds sync.WaitGroup
	for n := range deny.MaxRules {
		adds.Go(func() { i.deny("dashboard", fmt.Sprint(n)) })
	}
	adds.Wait()
	require.Len(t, i.get("/api/v1/status/deny_rules").json(t)["data"], deny.MaxRules)
	require.Contains(t, i.deny("selector", "a").text, "remove one first")
	require.Equal(t, http.StatusOK, i.deny("pattern", ".", "allow_all", "true", "for", "2h").code, "it replaces a rule")
	require.Len(t, deny.Stored.IDs(i.FSM), deny.MaxRules)
}

func TestDeniedQueries(t *testing.T) {
	i := newQueryInstance(t)
	i.setReplicaLabel(t)
	i.write(t, "slow", 1)
	rule := i.deny("pattern", "sum.*slow|^slow$", "reason", "ticket 7").json(t)["data"].(map[string]any)
	require.Equal(t, http.StatusOK, i.deny("dashboard", "k8s").code)
	for _, path := range []string{"query?query=sum(%0Aslow)", "query_range?query=slow&start=1&end=2&step=1", "series?match[]=slow"} {
		a := i.get("/api/v1/" + path)
		require.Equal(t, http.StatusUnprocessableEntity, a.code, path)
		require.Regexp(t, fmt.Sprintf(`deny rule %s until %s.*ticket 7`, rule["id"], rule["expires"].(string)[:19]), a.text)
	}
	require.Equal(t, codes.FailedPrecondition, status.Code(i.instant(t.Context(), "slow").err))
	require.Equal(t, codes.FailedPrecondition, status.Code(i.lastMinute(t.Context(), "slow").err))
	for _, path := range []string{"/api/v1/query?query=max(slow)", "/api/v1/labels", "/federate?match[]=slow", "/api/v1/query_exemplars?query=slow"} {
		require.Equal(t, http.StatusOK, i.get(path, "X-Dashboard-Uid", "other").code, path)
		require.Equal(t, http.StatusUnprocessableEntity, i.get(path, "X-Dashboard-Uid", "k8s").code, path)
	}
	for _, want := range []int{http.StatusOK, http.StatusNotFound} {
		require.Equal(t, want, i.form(http.MethodPost, "/api/v1/admin/deny_rules/remove", "id="+rule["id"].(string)).code)
	}
	require.Len(t, i.series(t, "slow"), 1)
}

func withRecorder(c *api.Config) { c.Queries = querystats.New(c.Cluster.Node.ID()) }

// ask returns the status of an instant query.
func (i *instance) ask(query string) int {
	return i.form(http.MethodPost, "/api/v1/query", url.Values{"query": {query}}.Encode()).code
}

// added returns the data and the warnings of a response that has added a rule.
func added(t *testing.T, r response) (admin.AddedDenyRule, []string) {
	t.Helper()
	require.Equal(t, http.StatusOK, r.code, r.text)
	var body struct {
		Data     admin.AddedDenyRule
		Warnings []string
	}
	require.NoError(t, json.Unmarshal([]byte(r.text), &body))
	return body.Data, body.Warnings
}

func TestListedQueryIsDeniedAndNoOther(t *testing.T) {
	for name, hosts := range map[string]int{"short": 1, "longer than a pattern": 40, "truncated": 2000} {
		t.Run(name, func(t *testing.T) {
			i := newInstance(t, withRecorder)
			offender := "sum by (job) (\n  rate(x{instance=~\"" + strings.Repeat(`web\\-1\\.example\\.org:9100|`, hosts) + "\"}[30d])\n)"
			sibling := strings.Replace(offender, "30d", "5m", 1)
			for _, query := range []string{offender, offender, sibling} {
				require.Equal(t, http.StatusOK, i.ask(query))
			}
			top := i.get("/api/v1/status/top_queries").json(t)["data"].(map[string]any)["topByCount"].([]any)
			listed := top[0].(map[string]any)["query"].(string)

			rule, warnings := added(t, i.deny("query", strings.ReplaceAll(listed, "\n", `\n`)))
			require.Empty(t, warnings)
			require.Equal(t, 1, rule.Matches.Total)
			require.Equal(t, listed, rule.Matches.Queries[0].Query)
			require.EqualValues(t, 2, rule.Matches.Queries[0].Count)
			oneLine := strings.ReplaceAll(offender, "\n", "")
			require.Equal(t, http.StatusUnprocessableEntity, i.ask(offender))
			require.Equal(t, http.StatusUnprocessableEntity, i.ask(oneLine))
			require.Equal(t, http.StatusOK, i.ask(sibling))

			added(t, i.deny("query", oneLine, "for", "2h"))
			require.Len(t, i.FSM.DenyRules().Rules, 1, "another layout replaces the rule")
		})
	}
}

func TestPatternIsOnlyARegularExpression(t *testing.T) {
	i := newInstance(t, withRecorder)
	for _, pasted := range []string{"rate(slow[5m])", `fast{job=~"a|b"}`, `fast{path="(x"}`, `job=~"a|b"`, strings.Repeat("x", 2000)} {
		r := i.deny("pattern", pasted, "allow_all", "true")
		require.Equal(t, http.StatusBadRequest, r.code, pasted)
		require.Contains(t, r.text, "--query")
	}
	rule, _ := added(t, i.deny("pattern", `(?:slow[5m])`))
	require.Zero(t, rule.Matches.Total)
	require.Equal(t, http.StatusUnprocessableEntity, i.ask("slow5"))
	require.Equal(t, http.StatusOK, i.ask(`rate(slow[5m]) + x{a=~"(?:slow[5m])"}`))

	for n := range 12 {
		require.Equal(t, http.StatusOK, i.ask(fmt.Sprint("load", n)))
	}
	rule, _ = added(t, i.deny("pattern", `load\d`))
	require.Equal(t, 12, rule.Matches.Total)
	require.Len(t, rule.Matches.Queries, 10)
}

func TestDenyCountsOfAllNodes(t *testing.T) {
	var rule admin.AddedDenyRule
	i := newInstanceWithPeers(t, map[string]http.HandlerFunc{"down": nil, "n2": func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"data":{%q:40}}`, rule.ID)
	}})
	rule, warnings := added(t, i.deny("query", "slow"))
	require.Contains(t, strings.Join(warnings, ""), "missing the recent queries of node down")
	i.ask("slow")
	i.ask("slow")
	list := i.get("/api/v1/status/deny_rules?counts=true")
	require.EqualValues(t, 42, list.json(t)["data"].([]any)[0].(map[string]any)["denied"])
	require.Contains(t, list.text, "the counts lack those of node down")
}

func TestOnlyOperatorsExamineADeniedMetric(t *testing.T) {
	const cardinality = "/api/v1/status/tsdb?match[]=slow&focusLabel=job"
	var cfg api.Config
	i := newInstance(t, func(c *api.Config) {
		withRoles(t, testRoles)(c)
		cfg = *c
	})
	admin, reader := i.as(user("admin")), i.as(user("reader"))
	added(t, admin.deny("pattern", "slow"))
	require.Equal(t, http.StatusOK, admin.get(cardinality).code)
	require.Equal(t, http.StatusUnprocessableEntity, admin.get("/api/v1/series?match[]=slow").code)
	require.Equal(t, http.StatusUnprocessableEntity, reader.get(cardinality).code)

	for adminAPI, want := range map[bool]int{true: http.StatusOK, false: http.StatusUnprocessableEntity} {
		withoutRoles := newInstance(t, func(c *api.Config) {
			c.FSM = cfg.FSM
			c.Admin.Enable = adminAPI
		})
		require.Equal(t, want, withoutRoles.get(cardinality).code, "admin API: %v", adminAPI)
	}
}
