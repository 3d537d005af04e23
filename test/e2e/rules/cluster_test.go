// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package rules_test

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// A group that is posted to a follower survives the loss of each node, of the quorum, and a forced
// recovery. TestStoredRules checks the time until the first evaluation, in simulated time.
func TestGroupSurvivesNodeLoss(t *testing.T) {
	t.Parallel()
	c := harness.New(t, enableAPI)
	const namespace, name = "team/größe 100%", "a+b/.."
	follower := c.Followers(harness.Leader(t, c))[0]
	withAlert := func(value int) string {
		return fmt.Sprintf("{name: %q, interval: 1s, rules: [{record: r, expr: vector(%d)}, {alert: A, expr: vector(1), for: 1h}]}", name, value)
	}
	mustCall(t, 202, follower, "POST", withAlert(0), namespace)
	activeAt := awaitResult(t, follower, "ALERTS_FOR_STATE")
	for _, n := range c.Nodes {
		require.YAMLEq(t, withAlert(0), mustCall(t, 200, n, "GET", "", namespace, name))
	}

	// Grafana finds the state of a stored group by its file and name.
	var evaluated struct{ Groups []struct{ File, Name string } }
	cl := harness.Clients(t, []*local.Server{follower})[0]
	harness.Await(t, deadline, "the rules", func(ctx context.Context) error { return cl.Data(ctx, "/api/v1/rules", nil, &evaluated) })
	require.Equal(t, []struct{ File, Name string }{{namespace, name}}, evaluated.Groups)

	// The leader goes first, so that there is at least one failover.
	leader := harness.Leader(t, c)
	for i, lost := range append([]*local.Server{leader}, c.Followers(leader)...) {
		require.NoError(t, lost.Kill())
		survivor := c.Followers(lost)[0]
		awaitEvaluation(t, survivor, "ALERTS_FOR_STATE")
		mustCall(t, 202, survivor, "POST", withAlert(i+1), namespace)
		awaitResult(t, survivor, fmt.Sprintf("r == %d", i+1))
		require.Equal(t, activeAt, awaitResult(t, survivor, "ALERTS_FOR_STATE"), "the alert has started over")
		harness.Start(t, c)
	}

	last := harness.Leader(t, c)
	for _, n := range c.Followers(last) {
		require.NoError(t, n.Kill())
	}
	require.Contains(t, mustCall(t, 503, last, "POST", withAlert(9), namespace), "quorum")
	require.NoError(t, last.Stop())
	deucalion(t, 0, "recover", "--yes", last.Dir)
	require.NoError(t, last.Start())
	harness.WaitReady(t, last)
	require.YAMLEq(t, withAlert(3), mustCall(t, 200, last, "GET", "", namespace, name))
	mustCall(t, 202, last, "DELETE", "", namespace)
}

func TestConcurrentChanges(t *testing.T) {
	t.Parallel()
	c := harness.New(t, enableAPI)
	const writers, each = 9, 10
	var wait sync.WaitGroup
	for w := range writers {
		wait.Go(func() {
			for i := range each {
				name := fmt.Sprintf("g-%d-%d", w, i)
				text := fmt.Sprintf("{name: %s, rules: [{record: r, expr: up}]}", name)
				// The read goes to another node, which must already have the group.
				for j, method := range []string{"POST", "GET"} {
					ctx, cancel := context.WithTimeout(t.Context(), deadline)
					status := 0
					assert.NoError(t, local.Poll(ctx, func(ctx context.Context) error {
						resp, err := request(ctx, c.Nodes[(w+j)%3], method, rulesPath([]string{"shared", name}[:j+1]...), text)
						if err != nil {
							return err
						}
						if status = resp.Status; status == 503 {
							return resp.Err()
						}
						return nil
					}))
					cancel()
					assert.Equal(t, 2, status/100, "%s %s", method, name)
				}
			}
		})
	}
	wait.Wait()
	require.Equal(t, writers*each, strings.Count(mustCall(t, 200, c.Nodes[0], "GET", "", "shared"), "name: g-"))
}

// Stored groups do not depend on the flag, the rule files or the feature flags that another group
// needs.
func TestMisconfiguredNode(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	rules := writeFile(t, dir, "rules.yml", "groups: ["+group("file", "from_file", "vector(1)")+"]")
	flags := writeFile(t, dir, "flags", enableAPI+"\n--enable-feature=promql-experimental-functions\n")
	c := harness.Prepare(t, local.ClusterOptions{Nodes: 1, Flags: []string{
		"@" + flags, "--web.enable-lifecycle", "--config.file=" + writeFile(t, dir, "prometheus.yml", "rule_files: [rules.yml]"),
	}})
	harness.Start(t, c)
	n := c.Nodes[0]
	mustCall(t, 202, n, "POST", group("plain", "plain", "vector(1)"), "ns")
	mustCall(t, 202, n, "POST", group("deleted", "deleted", "vector(1)"), "ns")
	mustCall(t, 202, n, "POST", group("experimental", "experimental", "limitk(1, vector(1))"), "ns")
	require.Contains(t, mustCall(t, 400, n, "POST", group("g", "r", "up"), rules), "path of a rule file")
	awaitResult(t, n, "experimental and deleted")
	mustCall(t, 202, n, "DELETE", "", "ns", "deleted")
	awaitResult(t, n, "absent(deleted)")

	require.NoError(t, n.Stop())
	writeFile(t, dir, "flags", "--log.level=info\n")
	harness.Start(t, c)
	cl := harness.Clients(t, c.Nodes)[0]
	writeFile(t, dir, "rules.yml", "groups: [")
	resp, err := cl.Do(t.Context(), "POST", "/-/reload", nil, nil)
	require.NoError(t, err)
	require.Equal(t, 500, resp.Status)
	mustCall(t, 501, n, "GET", "")
	awaitEvaluation(t, n, "plain")
	awaitEvaluation(t, n, "from_file")

	harness.Await(t, deadline, "the metric", func(ctx context.Context) error {
		metrics, err := cl.Metrics(ctx)
		if err == nil && metrics.Sum("deucalion_rules_stored_groups_failed") != 1 {
			return errors.New("no group has failed")
		}
		return err
	})
	var sources struct {
		Stored []struct{ Name, Error string }
	}
	require.NoError(t, cl.Data(t.Context(), "/api/v1/rule_sources", nil, &sources))
	require.Len(t, sources.Stored, 2)
	require.Contains(t, sources.Stored[0].Error, "limitk")
	log, err := os.ReadFile(n.Log)
	require.NoError(t, err)
	require.Regexp(t, `Cannot load a stored rule group.*namespace=ns group=experimental`, string(log))
}

// The other server of a Prometheus HA pair would evaluate a rule that one server cannot load.
func TestLeaderThatCannotLoadAGroupHandsOver(t *testing.T) {
	t.Parallel()
	c := harness.Prepare(t, local.ClusterOptions{Flags: []string{enableAPI}})
	odd, others := c.Nodes[0], c.Nodes[1:]
	for _, n := range others {
		n.AddFlags("--enable-feature=promql-experimental-functions")
	}
	harness.Start(t, c)
	cl := harness.Clients(t, others)[0]
	harness.Await(t, deadline, "the odd node to lead", func(ctx context.Context) error {
		if harness.Leader(t, c) == odd {
			return nil
		}
		_, err := cl.Post(ctx, "/api/v1/admin/cluster/transfer_leader", url.Values{"id": {odd.Name}})
		return errors.Join(err, errors.New("another node leads"))
	})
	mustCall(t, 202, others[0], "POST", group("experimental", "experimental", "limitk(1, vector(1))"), "ns")
	awaitResult(t, odd, "experimental")
	require.NotEqual(t, odd, harness.Leader(t, c))
}
