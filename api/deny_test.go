// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/deucaliondb/deucalion/fsm/deny"
	"github.com/deucaliondb/deucalion/fsm/entry"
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

	require.Equal(t, http.StatusOK, i.deny("pattern", "rate(slow[5m])").code)
	require.Equal(t, http.StatusUnprocessableEntity, i.get("/api/v1/query?query=sum(rate(slow[5m]))").code, "a pasted query matches itself")

	for _, pasted := range []string{`fast{job=~"a|b"}`, `fast{path="(x"}`} {
		require.Equal(t, http.StatusOK, i.deny("pattern", pasted).code)
		require.Equal(t, http.StatusUnprocessableEntity, i.get("/api/v1/query?query="+url.QueryEscape(pasted)).code, pasted)
	}
	require.Equal(t, http.StatusOK, i.get("/api/v1/query?query="+url.QueryEscape(`other{job="web"}`)).code, "a pasted | is no alternation")
}
