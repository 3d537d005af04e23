// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package admin_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/deny"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// runDeny runs "deucalion deny" with the given standard input, and returns its output and error.
func runDeny(t *testing.T, n *local.Server, stdin string, args ...string) (string, error) {
	cmd := exec.CommandContext(t.Context(), os.Getenv("DEUCALION_BIN"), append(append([]string{"deny"}, args...), "--url="+n.Addr)...)
	cmd.Stdin = strings.NewReader(stdin)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func listDenyRules(t *testing.T, n *local.Server) (rules []deny.Rule) {
	out, err := runDeny(t, n, "", "list", "--output=json")
	require.NoError(t, err, out)
	require.NoError(t, json.Unmarshal([]byte(out), &rules))
	return rules
}

// requireDenied checks at once that each node drops a pushed sample of team b, and refuses a query.
func requireDenied(t *testing.T, nodes ...*local.Server) {
	t.Helper()
	for _, cl := range harness.Clients(t, nodes) {
		now := []prompb.Sample{{Timestamp: time.Now().UnixMilli(), Value: 1}}
		harness.Await(t, time.Minute, "the write", func(ctx context.Context) error {
			return cl.Write(ctx, []prompb.TimeSeries{
				{Labels: client.Labels("__name__", "pushed", "team", "a"), Samples: now},
				{Labels: client.Labels("__name__", "pushed", "team", "b"), Samples: now},
			})
		})
		require.NoError(t, cl.Expect(t.Context(), "count(pushed)", 1))
		_, err := cl.Query(t.Context(), "slow", now[0].Timestamp)
		require.ErrorContains(t, err, "ticket 7")
	}
}

func TestDenyRules(t *testing.T) {
	t.Parallel()
	target := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; version=0.0.4")
		fmt.Fprint(w, "scraped 1\n")
	}))
	t.Cleanup(target.Close)
	configFlag := withHangingSource(t)
	path := strings.TrimPrefix(configFlag, "--config.file=")
	config, err := os.ReadFile(path)
	require.NoError(t, err)
	config = fmt.Appendf(config, "\nscrape_configs: [{job_name: j, scrape_interval: 1s, static_configs: [{targets: ['%s'], labels: {team: b}}]}]", target.Listener.Addr())
	const rules = "groups: [{name: g, interval: 1s, rules: [{record: recorded, expr: vector(1) or slow, labels: {team: b}}]}]"
	require.NoError(t, errors.Join(os.WriteFile(path, config, 0o644),
		os.WriteFile(filepath.Join(filepath.Dir(path), "rules.yml"), []byte(rules), 0o644)))
	c := harness.New(t, configFlag)
	n1, n2, n3 := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	cl := harness.Clients(t, c.Nodes)[2]
	await := func(query string) {
		t.Helper()
		harness.Await(t, time.Minute, query, func(ctx context.Context) error { return cl.Expect(ctx, query, 1) })
	}
	await("scraped * on() recorded")
	running := make(chan error, 1)
	go func() {
		// The lists truncate the query before the part that the rule matches.
		long := `{source="hanging",a!="` + strings.Repeat("x", 5000) + `",__name__="slow"}`
		resp, err := cl.Get(t.Context(), "/api/v1/query", url.Values{"query": {long}})
		if err == nil {
			err = resp.Err()
		}
		running <- err
	}()
	awaitQueries(t, n1, "hanging", "list")

	out, err := runDeny(t, n1, "", "samples", `{job=~".+"}`)
	require.Error(t, err)
	require.Contains(t, out, "--allow-all")
	var adds sync.WaitGroup
	var errs [2]error
	adds.Go(func() { _, errs[0] = runDeny(t, n1, "deny anyway\n", "samples", `{team="b"}`) }) // All series have that label.
	adds.Go(func() { _, errs[1] = runDeny(t, n2, "", "queries", "--pattern=slow", "--reason=ticket 7") })
	adds.Wait()
	require.NoError(t, errors.Join(errs[:]...))
	requireDenied(t, c.Nodes...)
	require.ErrorContains(t, <-running, "canceled")
	require.EqualValues(t, 1, harness.Metrics(t, n3).Sum("deucalion_denied_queries_total"))
	require.Positive(t, harness.Metrics(t, n3).Sum("deucalion_denied_samples_total"))
	after := fmt.Sprint(time.Now().Unix() + 1)
	await("absent(scraped) * on() up and on() timestamp(up) > " + after + " and on() timestamp(recorded) > " + after)

	listed := listDenyRules(t, n3)
	require.Len(t, listed, 2)
	leader := harness.Leader(t, c)
	require.NoError(t, leader.Kill())
	requireDenied(t, c.Followers(leader)...)
	for _, n := range c.Followers(leader) {
		require.NoError(t, n.Stop()) // It takes a snapshot.
	}
	harness.Start(t, c)
	requireDenied(t, c.Nodes...)
	require.Equal(t, listed, listDenyRules(t, n1))

	for _, rule := range listed {
		out, err := runDeny(t, n2, "", "remove", rule.ID)
		require.NoError(t, err, out)
	}
	await("scraped or slow")
	require.Zero(t, harness.Metrics(t, n3).Sum("deucalion_denied_queries_total"))
}

func TestQueryIsDeniedAsTheTableShowsIt(t *testing.T) {
	t.Parallel()
	c := harness.New(t)
	clients := harness.Clients(t, c.Nodes)
	ask := func(node int, query string) error {
		_, err := clients[node].Query(t.Context(), query, time.Now().UnixMilli())
		return err
	}
	offender := "sum( # per host\n\trate(orders{instance=~\"" + strings.Repeat(`web\\.example\\.org|`, 300) + "\"}[30d])\n)"
	require.NoError(t, ask(2, offender))
	var shown string
	harness.Await(t, time.Minute, "the query in the table", func(ctx context.Context) error {
		top, err := exec.CommandContext(ctx, os.Getenv("DEUCALION_BIN"), "queries", "top", "--url="+c.Nodes[0].Addr).Output()
		shown = regexp.MustCompile(`sum\( #.*`).FindString(string(top))
		if shown == "" {
			return fmt.Errorf("got %q, %v", top, err)
		}
		return nil
	})

	out, err := runDeny(t, c.Nodes[0], "", "queries", "--query="+shown)
	require.NoError(t, err, out)
	require.Contains(t, out, "It matches these recent queries")
	require.Contains(t, out, shown)
	for node := range clients {
		require.ErrorContains(t, ask(node, offender), "refused by deny rule")
		require.NoError(t, ask(node, strings.Replace(offender, "30d", "5m", 1)))
	}
}
