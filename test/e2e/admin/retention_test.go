// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package admin_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/e2e/admin/fill"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	noRules      = "rules: []\n"
	debugFor2d   = "rules:\n- match: '{job=\"debug\"}'\n  retention: 2d\n"
	recordedFor9 = "- match: '{job=\"recorded\"}'\n  retention: 9d\n"
	policyFlag   = "--storage.retention.policy-file="
)

// policyCluster is a cluster in which each node has its own retention policy file.
type policyCluster struct {
	*local.Cluster
	t      *testing.T
	config string // The path of the configuration file.
}

func newPolicyCluster(t *testing.T, nodes int, policy string) policyCluster {
	dir := t.TempDir()
	config := filepath.Join(dir, "prometheus.yml")
	require.NoError(t, os.WriteFile(config, []byte("storage: {tsdb: {out_of_order_time_window: 10d}}\n"), 0o644))
	c := policyCluster{harness.Prepare(t, local.ClusterOptions{
		Dir: dir, Nodes: nodes, Flags: []string{"--config.file=" + config, "--web.enable-lifecycle", "--web.enable-rules-api", "--storage.tsdb.retention.time=5d"},
	}), t, config}
	for _, n := range c.Nodes {
		require.NoError(t, os.WriteFile(n.Dir+".yml", []byte(policy), 0o644))
		n.AddFlags(policyFlag + n.Dir + ".yml")
	}
	harness.Start(t, c.Cluster)
	return c
}

// load replaces the policy file of a node and reloads it.
func (c policyCluster) load(n *local.Server, policy string) error {
	require.NoError(c.t, os.WriteFile(n.Dir+".yml", []byte(policy), 0o644))
	cl := n.Client()
	defer cl.Close()
	resp, err := cl.Post(c.t.Context(), "/-/reload", nil)
	if err == nil {
		err = resp.Err()
	}
	return err
}

func (c policyCluster) run(n *local.Server, args ...string) string {
	c.t.Helper()
	out, err := exec.CommandContext(c.t.Context(), os.Getenv("DEUCALION_BIN"), append(args, "--url=http://"+n.Addr)...).CombinedOutput()
	require.NoError(c.t, err, "%s", out)
	return string(out)
}

func (c policyCluster) awaitData(want client.Data, what string) {
	c.t.Helper()
	harness.Await(c.t, 90*time.Second, what, func(ctx context.Context) error {
		for _, cl := range harness.Clients(c.t, c.Nodes) {
			got, err := cl.ReadAll(ctx)
			if diff := client.Diff(want, got, 5); err != nil || len(diff) > 0 {
				return errors.Join(err, fmt.Errorf("%v", diff))
			}
		}
		return nil
	})
}

// TestRetentionPolicy follows the guide, with one node that is down and one that is misconfigured.
func TestRetentionPolicy(t *testing.T) {
	t.Parallel()
	c := newPolicyCluster(t, 3, "rules:\n"+recordedFor9)
	leader := harness.Leader(t, c.Cluster)
	a, b := c.Followers(leader)[0], c.Followers(leader)[1]
	// The cutoffs follow the newest sample, so they stay at whole days before it.
	const hour, day = int64(3_600_000), int64(24 * 3_600_000)
	newest := time.Now().Add(-time.Minute).UnixMilli()
	var series []prompb.TimeSeries
	for i, job := range []string{"debug", "raw", "recorded"} {
		series = append(series, fill.Grid{Job: job, Series: 4, Start: newest - 7*day, Step: 12 * hour, Count: 15}.Make(uint64(i))...)
	}
	cl := harness.Clients(t, []*local.Server{a})[0]
	harness.Await(t, time.Minute, "the out-of-order window", func(ctx context.Context) error { return cl.Write(ctx, series) })
	want := client.Data{}
	fill.Merge(want, series)
	fill.Erase(want, "raw", 0, newest-5*day-1)
	fill.Erase(want, "debug", 0, newest-5*day-1)
	require.NoError(t, c.load(a, "rules:\n"+recordedFor9))
	c.awaitData(want, "a rule to outlive the retention time")
	repository := t.TempDir()
	c.run(a, "backup", "--to="+repository)

	policy := debugFor2d + recordedFor9
	file := filepath.Join(t.TempDir(), "policy.yml")
	require.NoError(t, os.WriteFile(file, []byte(policy), 0o644))
	var preview struct {
		Rules []struct {
			Series     int
			LocalBytes int `json:"local_bytes"`
		}
	}
	require.NoError(t, json.Unmarshal([]byte(c.run(b, "retention", "preview", "--output=json", file)), &preview))
	require.Len(t, preview.Rules, 3)
	require.Equal(t, []int{4, 0, 0}, []int{preview.Rules[0].Series, preview.Rules[1].Series, preview.Rules[2].Series})
	require.Positive(t, preview.Rules[0].LocalBytes)

	require.NoError(t, c.load(leader, "rules: [{match: '{job=~\".+\"}', retention: 1h}]"))
	require.ErrorContains(t, c.load(a, strings.Replace(policy, "2d", "2m", 1)), "line 3: the retention 2m is below the minimum")
	requireData(t, c.Cluster, client.Linearizable, want, "the leader alone has a new policy, and another file is invalid")
	require.Contains(t, c.run(leader, "retention", "show"), "which is not in effect")
	warnings := c.run(a, "peers")
	require.Contains(t, warnings, "storage.retention.policy-file is ")
	require.NotContains(t, warnings, "storage.tsdb.retention.time", "that flag is the same on all nodes")

	require.NoError(t, c.load(a, policy))
	harness.Await(t, time.Minute, "three different policies to pause the one in effect", func(context.Context) error {
		if out := c.run(a, "retention", "show"); !strings.Contains(out, "the policy is paused") {
			return errors.New(out)
		}
		return nil
	})
	require.NoError(t, c.load(b, policy))
	harness.Await(t, time.Minute, "the count of the hidden samples", func(context.Context) error {
		if out := c.run(b, "retention", "show"); !regexp.MustCompile(`HIDDEN SAMPLES.*\n24 +4 .*\{job="debug"\}\n\n`).MatchString(out) {
			return errors.New(out)
		}
		return nil
	})
	for _, n := range []*local.Server{a, b} {
		require.NoError(t, c.load(n, "rules:\n"+recordedFor9))
	}
	requireData(t, c.Cluster, client.Linearizable, want, "the policy is reverted")
	require.NoError(t, errors.Join(c.load(a, policy), c.load(b, policy)))
	fill.Erase(want, "debug", 0, newest-2*day-1)
	requireData(t, c.Cluster, client.Linearizable, want, "both followers have the policy")
	require.Regexp(t, `(?s)2d +\S+ +\{job="debug"\}.*9d .*5d +\S+ +all other series`, c.run(b, "retention", "show"))

	// A backup that builds on the earlier one must not keep the samples that have expired since.
	c.run(a, "backup", "--to="+repository)
	plain := newPolicyCluster(t, 1, "rules: [{match: '{job=~\".+\"}', retention: forever}]")
	plain.run(plain.Nodes[0], "restore", "--from="+repository)
	requireData(t, plain.Cluster, client.Linearizable, want, "restored")
	strict := newPolicyCluster(t, 1, "rules:\n- {match: '{job=\"raw\"}', retention: 1d}\n"+recordedFor9)
	require.Contains(t, strict.run(strict.Nodes[0], "restore", "--from="+repository), "the retention policy removes 36 of the 124 samples")
	// The comparison also succeeds once the cutoffs have caught up with the restored samples.
	require.NoError(t, strict.load(strict.Nodes[0], "rules:\n- {match: '{job=\"raw\"}', retention: 12h}\n"+recordedFor9))
	require.Contains(t, strict.run(strict.Nodes[0], "restore", "--from="+repository), "Restore complete")

	// After the undo window, a node misses the removal of the rule, and must not reveal any samples.
	resp, err := cl.Post(t.Context(), "/api/v1/admin/tsdb/clean_tombstones", nil)
	require.NoError(t, err)
	require.NoError(t, resp.Err())
	require.NoError(t, b.Kill())
	require.NoError(t, c.load(a, "rules:\n"+recordedFor9))
	require.NoError(t, c.load(leader, "rules:\n"+recordedFor9))
	harness.Start(t, c.Cluster)
	requireData(t, c.Cluster, client.Linearizable, want, "the rule is removed")
	restartAll(t, c.Cluster)
	requireData(t, c.Cluster, client.Linearizable, want, "restarted")
	harness.Same(t, c.Cluster)

	require.NoError(t, c.load(a, noRules))
	require.NoError(t, c.load(b, noRules))
	fill.Erase(want, "recorded", 0, newest-5*day-1)
	c.awaitData(want, "the retention time to apply again")
}

func TestRetentionShowWithoutQuorum(t *testing.T) {
	t.Parallel()
	c := newPolicyCluster(t, 3, debugFor2d)
	awaitShow := func(what string, ok func(out string) bool) {
		harness.Await(t, time.Minute, what, func(context.Context) error {
			if out := c.run(c.Nodes[0], "retention", "show"); !ok(out) {
				return errors.New(out)
			}
			return nil
		})
	}
	awaitShow("the policy", func(out string) bool {
		return strings.Contains(out, `{job="debug"}`) && !strings.Contains(out, "paused")
	})
	require.NoError(t, c.Nodes[1].Kill())
	require.NoError(t, c.Nodes[2].Kill())
	awaitShow("the cause of the pause", func(out string) bool {
		return strings.Contains(out, "there is no quorum") && !strings.Contains(out, "policy-file")
	})
}
