// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package haproxy_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/upgrade"
)

// previousEnv is the environment variable with the path of an earlier release's binary.
const previousEnv = "DEUCALION_PREVIOUS_BIN"

// TestRollingUpgrade upgrades one node at a time under load, and then enables a feature in a second
// rolling restart. Clients of the load balancer must see no errors, and the only elections are
// those in which a leader hands over before it stops.
//
// If no earlier binary is available, the test starts from a data directory written by an earlier
// release.
func TestRollingUpgrade(t *testing.T) {
	// Start the nodes through a symlink, so that the binary can be replaced as in a package
	// upgrade.
	link := filepath.Join(t.TempDir(), "deucalion")
	previous, real := os.Getenv(previousEnv), true
	if previous == "" {
		previous, real = os.Getenv("DEUCALION_BIN"), false
	}
	require.NoError(t, os.Symlink(previous, link))
	c := harness.Prepare(t, local.ClusterOptions{Bin: link, Flags: []string{"--storage.tsdb.retention.time=10y"}})
	if !real {
		// This release has the lowest log format level, which the cluster must raise.
		require.NoError(t, upgrade.Unpack("../../upgrade/testdata/v0.1", c.Nodes[0].Dir))
	}
	harness.Start(t, c)
	awaitMembers(t, c)
	b := startBalancer(t, c.Nodes)
	for i := range c.Nodes {
		b.await(t, i, "UP")
	}
	s := startSender(t, b)
	var written atomic.Int64
	w := startWorkload(t, b.Server, &written)
	w.await(t, 100)
	terms := countTerms(t, c)
	restart := func(i int) {
		t.Helper()
		n, begin := c.Nodes[i], time.Now()
		terms.stop(n)
		w.await(t, 20)
		require.NoError(t, n.Start())
		harness.WaitReady(t, n)
		b.await(t, i, "UP")
		t.Logf("%s restarted in %s", n.Name, time.Since(begin).Round(time.Millisecond))
		w.await(t, 50)
		terms.check("after the restart of " + n.Name)
	}
	require.NoError(t, os.Remove(link))
	require.NoError(t, os.Symlink(os.Getenv("DEUCALION_BIN"), link))
	for i := range c.Nodes {
		restart(i)
		snapshot(t, c.Nodes[i])
	}
	harness.Await(t, 2*time.Minute, "the log format level to be raised", func(context.Context) error {
		for _, l := range levels(t, c) {
			if l != entry.Level {
				return fmt.Errorf("a node reports level %d, want %d", l, entry.Level)
			}
		}
		return nil
	})

	// Enable a feature of the new version, again one node at a time.
	require.NoError(t, os.Remove(link))
	require.NoError(t, os.WriteFile(link, []byte("#!/bin/sh\nexec \"$DEUCALION_BIN\" \"$@\" --enable-feature=st-storage\n"), 0o700))
	for i := range c.Nodes {
		restart(i)
		writeStart(t, c.Nodes[i])
	}
	w.await(t, 50)
	w.stop(t)
	terms.check("at the end")
	t.Logf("%d writes, slowest client request: %s", written.Load(), time.Duration(w.slowest.Load()).Round(time.Millisecond))
	s.finish(t, c)
	requireWritten(t, c, written.Load())
	harness.Same(t, c)
	for _, n := range c.Nodes {
		requireStarts(t, n, c.Nodes)
	}
}

// snapshot requests an XOR-encoded snapshot from n. Earlier versions do not know this option, but
// it must work in a mixed-version cluster.
func snapshot(t *testing.T, n *local.Server) {
	t.Helper()
	cl := n.Client()
	defer cl.Close()
	_, err := cl.SnapshotIn(t.Context(), "xor")
	require.NoError(t, err)
}

const startTimestamp = 1234 // The start timestamp that writeStart sends.

// writeStart writes a sample with a start timestamp to n, in a series named after the node.
func writeStart(t *testing.T, n *local.Server) {
	t.Helper()
	cl := n.Client()
	defer cl.Close()
	row := prompb.TimeSeries{Labels: client.Labels("__name__", n.Name), Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli(), Value: 1}}}
	require.NoError(t, cl.WriteStarts(t.Context(), []prompb.TimeSeries{row}, func(string, int64) int64 { return startTimestamp }))
}

// requireStarts checks that n has the sample that writeStart wrote to each node.
func requireStarts(t *testing.T, n *local.Server, all []*local.Server) {
	t.Helper()
	cl := n.Client()
	defer cl.Close()
	for _, to := range all {
		got, _, err := cl.ReadChunks(t.Context(), "Prometheus/3.16.0", 0, time.Now().UnixMilli(), &prompb.LabelMatcher{Name: "__name__", Value: to.Name})
		require.NoError(t, err)
		samples := got[client.Key(client.Labels("__name__", to.Name))]
		require.Len(t, samples, 1)
		require.EqualValues(t, startTimestamp, samples[0].ST)
	}
}

// awaitMembers waits until all nodes are voters.
func awaitMembers(t *testing.T, c *local.Cluster) {
	t.Helper()
	cl := c.Nodes[0].Client()
	defer cl.Close()
	harness.Await(t, time.Minute, "all nodes to become voters", func(ctx context.Context) error {
		m, err := cl.Metrics(ctx)
		if err == nil && m.Sum("deucalion_raft_voters") != float64(len(c.Nodes)) {
			err = fmt.Errorf("%v voters", m.Sum("deucalion_raft_voters"))
		}
		return err
	})
}

// levels returns the cluster's log format level as reported by each node.
func levels(t *testing.T, c *local.Cluster) (out []uint32) {
	t.Helper()
	for _, n := range c.Nodes {
		cl := n.Client()
		defer cl.Close()
		var status struct {
			Level uint32 `json:"level"`
		}
		require.NoError(t, cl.Data(t.Context(), "/api/v1/cluster", nil, &status))
		out = append(out, status.Level)
	}
	return out
}
