// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

// In the JSON, which backups store, each rule has all its labels.
func TestGroupLabelsDoNotChangeJSON(t *testing.T) {
	i := newInstance(t, withRulesAPI)
	const (
		flat    = "{name: g, rules: [{alert: A, expr: up, labels: {a: x, b: z}}]}"
		labeled = "{name: g, labels: {a: x, b: x}, rules: [{alert: A, expr: up, labels: {b: z}}]}"
	)
	for _, text := range []string{flat, labeled, flat} {
		require.Equal(t, 202, i.do("POST", rulesPath+"/ns", text).code)
		require.YAMLEq(t, text, i.get(rulesPath+"/ns/g").text)
		require.JSONEq(t, `{"status":"success","data":[{"namespace":"ns","name":"g","rules":[
			{"alert":"A","expr":"up","labels":{"a":"x","b":"z"}}]}]}`, i.get("/api/v1/rule_groups").text)
	}
}

// ruleFile returns a RuleGroupOptions.Files for a file with the empty group g.
func ruleFile(path string) func(rulestore.ID) []rulestore.Group {
	return func(selector rulestore.ID) []rulestore.Group {
		if id := (rulestore.ID{Namespace: path, Name: "g"}); selector.Selects(id) {
			return []rulestore.Group{{ID: id}}
		}
		return nil
	}
}

// The leader has the file at another path, and runs without the rules API.
func TestGrafanaSeesTheLeadersFiles(t *testing.T) {
	leader := newInstance(t, func(c *api.Config) { c.RuleGroups.Files = ruleFile("/a&b.yml") })
	i := newInstance(t, func(c *api.Config) {
		withRulesAPI(c)
		c.Cluster = clusterOf(&follower{node: c.Cluster.Node.(*node), leader: leader})
		c.RuleGroups.Files = ruleFile("/own.yml")
	})
	const file = rulesPath + "/%2Fa%26b.yml"
	require.YAMLEq(t, "/a&b.yml: [{name: g, rules: []}]", i.get(rulesPath+"?subtype=mimir").text)
	require.Equal(t, 200, i.get(file+"/g?subtype=mimir").code)
	require.Equal(t, 404, i.get(file+"/h?subtype=mimir").code)
	require.Equal(t, 404, i.get(file+"/g").code)
	requireResponse(t, i.do("POST", file+"?subtype=mimir", ruleGroup("g")), 400, "text/plain", "edit the file")
}

// failingLeader is a follower whose leader responds to each request with a status and no body.
type failingLeader struct {
	follower
	status int
}

func (f *failingLeader) AskPeer(context.Context, string, string, string, http.Header, io.Reader) (*http.Response, error) {
	return &http.Response{StatusCode: f.status, Body: http.NoBody}, nil
}

func TestGrafanaWithoutTheLeadersFiles(t *testing.T) {
	peer, lastPod := &failingLeader{status: 500}, false
	i := newInstance(t, func(c *api.Config) {
		withRulesAPI(c)
		peer.node = c.Cluster.Node.(*node)
		c.Cluster = clusterOf(peer)
		c.Status.LastPod = func() bool { return lastPod }
		c.RuleGroups.Files = ruleFile("a.yml")
	})
	const list, ownFiles = rulesPath + "?subtype=mimir", "a.yml: [{name: g, rules: []}]"
	require.Equal(t, 202, i.do("POST", rulesPath+"/a.yml", ruleGroup("g")).code) // The file hides it.
	requireResponse(t, i.get(list), 503, "text/plain", "leader solo")

	i.Set(state{ReadIndexErr: errors.New("no quorum")})
	requireResponse(t, i.get(list), 503, "text/plain", "no quorum")
	lastPod = true
	require.YAMLEq(t, ownFiles, i.get(list).text)
	requireResponse(t, i.get(list+"&consistency=linearizable"), 503, "text/plain", "no quorum")
	requireResponse(t, i.get(rulesPath), 503, "text/plain", "no quorum")
}
