// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/buckettest"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// policyRelease is a site recorded at log format level 12. Its snapshot has a retention policy, the
// deletes of an earlier one, stamped blocks in the catalog, and a stored rule group. Its Raft log has
// later cutoffs.
const policyRelease = "testdata/v0.1-level12/policy"

const recordedPolicy = `rules: [{match: 'debug{keep="yes"}', retention: forever}, {match: debug, retention: 2d}]`

func policyFlag(t *testing.T, text string) string {
	file := filepath.Join(t.TempDir(), "retention.yml")
	require.NoError(t, os.WriteFile(file, []byte(text), 0o666))
	return "--storage.retention.policy-file=" + file
}

// expire removes the samples of a metric before a time from the expected data, and waits for the node
// to do the same.
func (s *site) expire(name string, before int64) {
	s.Data[keyOf(name)] = between(s.Data, before, 100*day)[keyOf(name)]
	buckettest.AwaitSamples(s.t, "the samples to expire", s.Data, s.node.Client().ReadAll)
}

func (s *site) endGracePeriod() {
	resp, err := s.node.Client().Post(s.t.Context(), "/api/v1/admin/tsdb/clean_tombstones", nil)
	require.NoError(s.t, err)
	require.NoError(s.t, resp.Err())
}

// graceRelease is a site recorded at log format level 14, with one mistaken policy in its snapshot
// and another in its Raft log. Its data includes the samples that they hide.
const graceRelease = "testdata/v0.1-level14/grace"

// TestMakeGracePeriod records graceRelease with this tree's binary.
func TestMakeGracePeriod(t *testing.T) {
	if os.Getenv(fixtureEnv) == "" {
		t.Skip("needs DEUCALION_FIXTURE")
	}
	s := newSite(t)
	s.restart("", s.bucketFlag())
	s.write(0, 3*day+1, "orders", "debug")
	s.awaitCompacted(2 * day)
	all := maps.Clone(s.Data)
	for _, name := range []string{"orders", "debug"} {
		s.restart("", s.bucketFlag(), policyFlag(t, "rules: [{match: "+name+", retention: 1d}]"))
		s.expire(name, 2*day)
		s.Data = maps.Clone(all)
	}
	s.save(graceRelease)
}

// TestGracePeriod reverts a policy that was stored at log format level 14.
func TestGracePeriod(t *testing.T) {
	s := openSite(t, graceRelease)
	s.restart("", s.bucketFlag(), policyFlag(t, "rules: []"))
	buckettest.AwaitSamples(t, "the hidden samples", s.Data, s.node.Client().ReadAll)
}

// undoRelease is a site recorded at log format level 15, with one shortened retention time in its
// snapshot and another in its Raft log. Its data includes the samples that they hide.
const undoRelease = "testdata/v0.4-level15/undo"

// TestMakeUndoWindow records undoRelease with this tree's binary.
func TestMakeUndoWindow(t *testing.T) {
	if os.Getenv(fixtureEnv) == "" {
		t.Skip("needs DEUCALION_FIXTURE")
	}
	s := newSite(t)
	s.restart("")
	s.write(0, 3*day+1, "orders")
	all := maps.Clone(s.Data)
	s.retention = "2d"
	s.restart("")
	s.expire("orders", day)
	s.retention = "1d"
	s.restart("")
	s.expire("orders", 2*day)
	s.Data = all
	s.save(undoRelease)
}

// TestUndoWindow reverts a retention time that was stored at log format level 15.
func TestUndoWindow(t *testing.T) {
	s := openSite(t, undoRelease)
	s.restart("")
	buckettest.AwaitSamples(t, "the hidden samples", s.Data, s.node.Client().ReadAll)
}

// TestMakePolicy records policyRelease with this tree's binary.
func TestMakePolicy(t *testing.T) {
	if os.Getenv(fixtureEnv) == "" {
		t.Skip("needs DEUCALION_FIXTURE")
	}
	s := newSite(t)
	s.restart("", s.bucketFlag())
	s.write(0, 5*day+1, "orders", "debug", "trace")
	s.awaitCompacted(4 * day)
	s.restart("", s.bucketFlag(), policyFlag(t, `rules: [{match: orders, retention: forever}, {match: '{__name__=~"orders|trace"}', retention: 1d}]`))
	s.expire("trace", 4*day)
	s.endGracePeriod()
	time.Sleep(5 * time.Second) // For the rewrites in the bucket.
	s.restart("", s.bucketFlag(), policyFlag(t, recordedPolicy), "--web.enable-rules-api")
	s.expire("debug", 3*day)
	s.endGracePeriod()
	resp, err := s.node.Client().Do(t.Context(), "POST", "/config/v1/rules/team%2Fa", nil, []byte("{name: größe, rules: [{alert: Never, expr: absent_metric > 0}]}"))
	require.NoError(t, err)
	require.NoError(t, resp.Err())
	time.Sleep(5 * time.Second)
	s.restart("", s.bucketFlag(), policyFlag(t, recordedPolicy))
	s.write(5*day+12*hour, 5*day+13*hour, "orders", "debug")
	s.expire("debug", 3*day+12*hour)
	s.save(policyRelease)
}

// TestPolicy starts this version on a retention policy and a rule group that were stored at log
// format level 12.
func TestPolicy(t *testing.T) {
	s := openSite(t, policyRelease)
	s.restart("", s.bucketFlag(), policyFlag(t, recordedPolicy), "--web.enable-rules-api")
	require.Empty(t, client.Diff(s.Data, harness.ReadAll(t, s.node), 10))
	url := "--url=http://" + s.node.Addr
	shown := runCommand(t, "retention", "show", url)
	require.Regexp(t, `2d +2026-01-04T12:00:00Z +{__name__="debug"}`, shown)
	require.NotContains(t, shown, "warning", "the same file has another hash")
	require.Regexp(t, `team/a.*größe`, runCommand(t, "rules", "list", url))
	runCommand(t, "bucket", "verify", url)

	s.restart("", s.bucketFlag(), policyFlag(t, "rules: []"))
	harness.Await(t, deadline, "the removal of the policy", func(context.Context) error {
		if !strings.Contains(runCommand(t, "retention", "show", "--url=http://"+s.node.Addr), "in effect: none") {
			return errNotYet
		}
		return nil
	})
	require.Empty(t, client.Diff(s.Data, harness.ReadAll(t, s.node), 10), "expired samples have come back")
}

// An earlier release cannot apply a policy, so a majority of upgraded nodes is not enough.
func TestRetentionPolicyInRollingUpgrade(t *testing.T) {
	previous := os.Getenv("DEUCALION_PREVIOUS_BIN")
	if previous == "" {
		t.Skip(`needs the binary of an earlier release; run "make upgrade"`)
	}
	link := filepath.Join(t.TempDir(), "deucalion")
	require.NoError(t, os.Symlink(previous, link))
	c := harness.Prepare(t, local.ClusterOptions{Bin: link})
	harness.Start(t, c)
	newest := time.Now().Add(-time.Minute).UnixMilli()
	cl := harness.Clients(t, c.Nodes)[0]
	require.NoError(t, cl.Write(t.Context(), []prompb.TimeSeries{
		{Labels: client.Labels("__name__", "debug"), Samples: []prompb.Sample{{Timestamp: newest - 3*hour, Value: 1}}},
	}))
	require.NoError(t, cl.Write(t.Context(), []prompb.TimeSeries{
		{Labels: client.Labels("__name__", "orders"), Samples: []prompb.Sample{{Timestamp: newest - 3*hour, Value: 1}, {Timestamp: newest, Value: 2}}},
	}))
	all := harness.ReadAll(t, c.Nodes[0])
	require.Len(t, all, 2)
	require.NoError(t, os.Remove(link))
	require.NoError(t, os.Symlink(os.Getenv("DEUCALION_BIN"), link))

	flag := policyFlag(t, "rules: [{match: debug, retention: 1h}]")
	for i, n := range c.Nodes {
		if i == 2 && !harness.HasFlag(t, previous, "--storage.retention.policy-file") {
			// Only an upgraded leader could propose the policy.
			runCommand(t, "transfer-leader", "--url=http://"+c.Nodes[0].Addr, "--id="+c.Nodes[0].Name)
			harness.Await(t, deadline, "the warning", func(context.Context) error {
				if !strings.Contains(runCommand(t, "peers", "--url=http://"+c.Nodes[0].Addr), "none until all nodes are upgraded") {
					return errNotYet
				}
				return nil
			})
			for _, n := range c.Nodes {
				require.Empty(t, client.Diff(all, harness.ReadAll(t, n), 10), n.Name)
			}
		}
		require.NoError(t, n.Stop())
		n.AddFlags(flag)
		start(t, n)
	}
	maps.DeleteFunc(all, func(key string, _ []client.Sample) bool { return strings.Contains(key, "debug") })
	for _, cl := range harness.Clients(t, c.Nodes) {
		buckettest.AwaitSamples(t, "the policy to take effect", all, cl.ReadAll)
	}
}
