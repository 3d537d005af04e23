// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/ledger"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestRollingUpgrade upgrades one node at a time under load, and then enables a feature in a second
// rolling restart. Clients of the load balancer must see no errors, and the only elections are
// those in which a leader hands over before it stops. With -short, the second restart is omitted.
func TestRollingUpgrade(t *testing.T) {
	upgradeUnderLoad(t, startRelease(t, lastRelease(t), longRetention))
}

// TestRollingRestartOnOldestData does the same in a cluster that has grown from the oldest data
// directory, whose log format level it must raise.
func TestRollingRestartOnOldestData(t *testing.T) {
	t.Parallel()
	c := harness.Prepare(t, local.ClusterOptions{Flags: []string{longRetention}})
	unpack(t, "testdata/v0.1", c.Nodes[0].Dir)
	harness.Start(t, c)
	awaitMembers(t, c)
	upgradeUnderLoad(t, c)
	want := recorded(t, "testdata/v0.1").Data
	for _, n := range c.Nodes {
		require.Empty(t, client.Diff(want, untilEndOf(want, harness.ReadAll(t, n)), 10), n.Name)
	}
}

func upgradeUnderLoad(t *testing.T, c *local.Cluster) {
	b := harness.StartBalancer(t, c.Nodes)
	s := harness.StartSender(t, b)
	written := ledger.New("balanced")
	w := harness.StartWorkload(t, b.Server, written)
	w.Await(t, 100)
	terms := countTerms(t, c)
	restart := func(i int, flags ...string) {
		t.Helper()
		n, begin := c.Nodes[i], time.Now()
		terms.stop(n)
		w.Await(t, 20)
		harness.Upgrade(t, n, flags...)
		b.Await(t, i, "UP")
		t.Logf("%s restarted in %s", n.Name, time.Since(begin).Round(time.Millisecond))
		w.Await(t, 50)
		terms.check("after the restart of " + n.Name)
	}
	for i := range c.Nodes {
		restart(i)
		snapshot(t, c.Nodes[i])
	}
	confirmUpgrade(t, c)

	// Enable a feature of the new version, again one node at a time.
	var withFeature []*local.Server
	if !testing.Short() {
		withFeature = c.Nodes
	}
	for i := range withFeature {
		restart(i, "--enable-feature=st-storage")
		writeStart(t, c.Nodes[i])
	}
	w.Await(t, 50)
	w.Stop(t)
	terms.check("at the end")
	s.Finish(t, c)
	harness.CheckSamples(t, written, harness.Clients(t, c.Nodes))
	harness.Same(t, c)
	for _, n := range withFeature {
		requireStarts(t, n, withFeature)
	}
}

// snapshot requests an XOR-encoded snapshot from n, which must work in a mixed-version cluster.
func snapshot(t *testing.T, n *local.Server) {
	t.Helper()
	cl := n.Client()
	defer cl.Close()
	_, err := cl.SnapshotIn(t.Context(), "xor")
	require.NoError(t, err)
}

const sentStart = 1234 // The start timestamp that writeStart sends.

// writeStart writes a sample with a start timestamp to n, in a series named after the node.
func writeStart(t *testing.T, n *local.Server) {
	t.Helper()
	cl := n.Client()
	defer cl.Close()
	row := prompb.TimeSeries{Labels: client.Labels("__name__", n.Name), Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli(), Value: 1}}}
	require.NoError(t, cl.WriteStarts(t.Context(), []prompb.TimeSeries{row}, func(string, int64) int64 { return sentStart }))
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
		require.EqualValues(t, sentStart, samples[0].ST)
	}
}
