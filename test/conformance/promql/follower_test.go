// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package promql_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/server"
)

// keepEverything is the configuration file, because the tests write samples from 1970.
const keepEverything = "storage: {tsdb: {out_of_order_time_window: 100y, retention: {time: 100y}}}"

// node adapts a cluster node to storage.Storage. The cluster accepts samples of any age.
type node struct {
	*appender.Appendable
	cfg     server.Config
	server  *server.Server
	cluster *cluster.Node
	fsm     *fsm.FSM
}

var _ storage.Storage = (*node)(nil)

// Appender implements storage.Storage. It is never called, because the tests use AppenderV2.
func (*node) Appender(context.Context) storage.Appender { panic("not reached") }

// startCluster starts a three-node cluster.
func startCluster(t *testing.T) (nodes []*node) {
	t.Helper()
	configFile := filepath.Join(t.TempDir(), "prometheus.yml")
	require.NoError(t, os.WriteFile(configFile, []byte(keepEverything), 0o644))
	logger := slog.New(slog.DiscardHandler)
	features, err := server.ParseFeatures([]string{"st-storage"}, logger)
	require.NoError(t, err)
	for i := range 3 {
		c := server.DefaultConfig()
		c.DataDir, c.File.Path = t.TempDir(), configFile
		c.Features, c.Logger = features, logger
		c.Web.ListenAddresses = []string{"127.0.0.1:0"}
		c.Cluster.Node = cluster.Config{
			NodeID: fmt.Sprintf("n%d", i), BootstrapExpect: 3,
			ListenAddress:   "127.0.0.1:0",
			Credentials:     transport.InsecureCredentials,
			SnapshotEntries: 500, TrailingLogBytes: 1, LogSegmentBytes: 64 << 10,
		}
		for _, other := range nodes {
			c.Cluster.Node.Peers = append(c.Cluster.Node.Peers, other.cluster.Roster.Address())
		}
		n := &node{cfg: c}
		n.start(t)
		t.Cleanup(func() { n.stop(t) })
		nodes = append(nodes, n)
	}
	return nodes
}

func (n *node) start(t *testing.T) {
	t.Helper()
	n.cfg.Registry = prometheus.NewRegistry()
	var err error
	n.server, err = server.New(n.cfg)
	require.NoError(t, err)
	require.NoError(t, n.server.Start())
	c := n.server.Components()
	n.Appendable, n.cluster, n.fsm = c.Appender, c.Cluster, c.FSM
}

// stop also fails the test if the node has had a fatal error.
func (n *node) stop(t *testing.T) {
	t.Helper()
	require.NoError(t, n.server.Stop())
}

// startFollower waits until a follower is ready and has the cluster settings and the latest log
// format level, and returns it.
func startFollower(t *testing.T, nodes []*node) (chosen *node) {
	t.Helper()
	require.Eventually(t, func() bool {
		for _, n := range nodes {
			if s := n.fsm.Settings(); n.cluster.Ready() == nil && !n.cluster.Roster.IsLeader() && s.OutOfOrderWindow > 0 && s.MinVersion == entry.Level {
				chosen = n
				return true
			}
		}
		return false
	}, 30*time.Second, 10*time.Millisecond)
	return chosen
}

// metric returns the value of a counter or gauge without labels.
func (n *node) metric(t require.TestingT, name string) float64 {
	all, err := n.cfg.Registry.Gather()
	require.NoError(t, err)
	for _, f := range all {
		if f.GetName() == name {
			return f.Metric[0].GetCounter().GetValue() + f.Metric[0].GetGauge().GetValue()
		}
	}
	require.Fail(t, "no such metric", name)
	return 0
}

// empty deletes all series. Like the delete API, it returns once this node has applied the delete.
func (n *node) empty(tb testing.TB) {
	tb.Helper()
	everything := [][]*labels.Matcher{{labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")}}
	require.NoError(tb, n.propose(entry.EncodeDelete(entry.Delete{
		ID: fmt.Sprint(time.Now().UnixNano()), Selectors: everything, Mint: -1 << 48, Maxt: 1 << 48,
	})))
	require.NoError(tb, n.catchUp())
}

func (n *node) propose(e []byte) error {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	_, err := n.cluster.Requests.Propose(ctx, e)
	return err
}

// catchUp waits until this node has applied all acknowledged writes.
func (n *node) catchUp() error {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	index, err := n.cluster.Requests.ReadIndex(ctx)
	if err != nil {
		return err
	}
	return n.fsm.Wait(ctx, index)
}

func (n *node) Querier(mint, maxt int64) (storage.Querier, error) {
	if err := n.catchUp(); err != nil {
		return nil, err
	}
	return n.fsm.Querier(mint, maxt)
}

func (n *node) ChunkQuerier(mint, maxt int64) (storage.ChunkQuerier, error) {
	if err := n.catchUp(); err != nil {
		return nil, err
	}
	return n.fsm.ChunkQuerier(mint, maxt)
}

func (*node) StartTime() (int64, error) { return 0, nil }

// Close implements storage.Storage. It does nothing, because the next test reuses the node.
func (*node) Close() error { return nil }
