// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"net"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/retention"
	"github.com/deucaliondb/deucalion/cluster/settings"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// testNode is a Node with its FSM and a data directory. It can be stopped and started again.
type testNode struct {
	*cluster.Node
	t     *sim
	cfg   cluster.Config
	level uint32 // See fsm.Options.Level.
	fsm   *fsm.FSM
	down  bool

	storage storage.Options
	proxy   *proxy // If not nil, other nodes reach this one through the proxy.

	*imports.Importer
	*consistency.Comparer

	beforeStart func() // Runs between Open and Start. May be nil.
}

func testLogger(t testing.TB, id string) *slog.Logger {
	level := slog.LevelError + 4
	if os.Getenv("CLUSTER_TEST_LOG") != "" {
		level = slog.LevelInfo
	}
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: level})).With("test", t.Name(), "node", id)
}

// startNode starts a node. By default it listens on a free loopback port.
func startNode(t *sim, cfg cluster.Config) *testNode {
	t.Helper()
	return startNodeWith(t, cfg, 0, storage.Options{}, nil)
}

// startNodeAt starts a node that supports log format levels only up to level.
func startNodeAt(t *sim, cfg cluster.Config, level uint32) *testNode {
	t.Helper()
	return startNodeWith(t, cfg, level, storage.Options{}, nil)
}

func startNodeWith(t *sim, cfg cluster.Config, level uint32, so storage.Options, p *proxy) *testNode {
	t.Helper()
	if cfg.Dir == "" {
		cfg.Dir = t.TempDir()
	}
	if cfg.ListenAddress == "" {
		cfg.ListenAddress = "127.0.0.1:0"
	}
	if cfg.Credentials == nil {
		cfg.Credentials = transport.InsecureCredentials
	}
	if t.net != nil {
		ip, _, err := net.SplitHostPort(cfg.ListenAddress)
		require.NoError(t, err)
		cfg.Hooks.Network = t.net.Host(cfg.NodeID, ip)
		// The default causes many more empty messages while a follower is behind.
		cfg.Hooks.CommitTimeout = 100 * time.Millisecond
		// Simulated time would not advance under load if writes took none.
		cfg.Hooks.BeforeWrite = func() { time.Sleep(500 * time.Microsecond) }
	}
	if t.hooks != nil {
		t.hooks(cfg.NodeID, &cfg.Hooks)
	}
	if cfg.Logger == nil {
		cfg.Logger = testLogger(t, cfg.NodeID)
	}
	cfg.Registerer = prometheus.NewRegistry()
	if cfg.OnFatal == nil {
		cfg.OnFatal = func(err error) { t.Errorf("fatal: %v", err) }
	}
	n := &testNode{t: t, cfg: cfg, level: level, storage: so, proxy: p}
	n.start()
	t.Cleanup(n.stop)
	return n
}

func (n *testNode) start() {
	n.t.Helper()
	s, err := snapshotstore.Open(n.cfg.Dir, n.cfg.Logger)
	require.NoError(n.t, err)
	n.cfg.Registerer = prometheus.NewRegistry()
	n.fsm, err = fsm.Open(fsm.Options{Dir: n.cfg.Dir, Logger: n.cfg.Logger, Storage: n.storage, Level: n.level, Registerer: n.cfg.Registerer}, "")
	require.NoError(n.t, err)
	require.NoError(n.t, s.Restore(n.fsm))
	limits := n.t.retention
	if limits == nil {
		limits = func(string) (time.Duration, int64) { return 0, 0 }
	}
	n.cfg.Retention = func() settings.Retention {
		age, size := limits(n.cfg.NodeID)
		return settings.Retention{Time: age, Size: size}
	}
	n.Node, err = cluster.Open(n.cfg, n.fsm, s)
	require.NoError(n.t, err)
	n.Importer, err = imports.New(n.cfg.Dir, n.Node, n.fsm, n.cfg.Logger, n.cfg.Registerer)
	require.NoError(n.t, err)
	interval := n.t.digests
	if interval == 0 {
		interval = -1
	}
	n.Comparer = consistency.New(consistency.Options{Cluster: n.Node, FSM: n.fsm, Interval: interval, Logger: n.cfg.Logger, Registerer: n.cfg.Registerer})
	noPolicy, noBucket := func() expiry.Policy { return nil }, func() int64 { return math.MaxInt64 }
	retention.Register(n.Node, n.fsm, func() (time.Duration, int64) { return limits(n.cfg.NodeID) }, noPolicy, noBucket, slog.New(slog.DiscardHandler), n.cfg.Registerer)
	if n.beforeStart != nil {
		n.beforeStart()
	}
	require.NoError(n.t, n.Node.Start())
	n.down = false
	if n.proxy != nil {
		n.proxy.forwardTo(n.ListenAddress())
	}
}

func (n *testNode) stop() {
	if n.down {
		return
	}
	n.down = true
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := n.Shutdown(ctx); err != nil {
		n.t.Errorf("shutdown of %s: %v", n.ID(), err)
	}
	if err := n.fsm.Close(); err != nil {
		n.t.Errorf("close of %s: %v", n.ID(), err)
	}
}

func (n *testNode) crash() {
	n.down = true
	n.Crash()
	require.NoError(n.t, n.fsm.Close())
}

// metric returns the value of a counter or gauge, or the sum of a histogram, added up over all
// labels.
func (n *testNode) metric(name string) (sum float64) {
	mfs, err := n.cfg.Registerer.(*prometheus.Registry).Gather()
	require.NoError(n.t, err)
	for _, mf := range mfs {
		if mf.GetName() == name {
			for _, m := range mf.GetMetric() {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue() + m.GetHistogram().GetSampleSum()
			}
		}
	}
	return sum
}

// write commits one sample through n.
func (n *testNode) write(ctx context.Context, i int) (uint64, error) {
	return n.writeIn(ctx, entry.Mode{}, i)
}

// inMode proposes every entry in one mode.
type inMode struct {
	fsm.Proposer
	mode entry.Mode
}

func (p inMode) ProposeWith(ctx context.Context, data []byte, _ entry.Mode) (fsm.Result, error) {
	return p.Proposer.ProposeWith(ctx, data, p.mode)
}

func (n *testNode) writeIn(ctx context.Context, mode entry.Mode, i int) (uint64, error) {
	b := n.fsm.NewBatch()
	defer b.Release()
	b.Series(labels.FromStrings("__name__", "m", "i", fmt.Sprint(i)))
	b.Add(storage.Sample{T: 1_000_000 + int64(i), V: float64(i)})
	out, err := b.Commit(ctx, inMode{n.Requests, mode})
	return out.Index, err
}

func (n *testNode) mustWrite(i int) uint64 {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	index, err := n.write(ctx, i)
	require.NoError(n.t, err)
	return index
}

// writeMany commits samples [from, to) through n from several goroutines.
func (n *testNode) writeMany(from, to int) {
	n.t.Helper()
	var wg sync.WaitGroup
	errs := make(chan error, to-from)
	work := make(chan int)
	for range 16 {
		wg.Go(func() {
			for i := range work {
				ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
				_, err := n.write(ctx, i)
				cancel()
				errs <- err
			}
		})
	}
	for i := from; i < to; i++ {
		work <- i
	}
	close(work)
	wg.Wait()
	close(errs)
	for err := range errs {
		require.NoError(n.t, err)
	}
}

// count returns the number of series named "m" in the node's local state.
func (n *testNode) count() int {
	q, err := n.fsm.Querier(0, 1<<40)
	require.NoError(n.t, err)
	defer q.Close()
	ss := q.Select(context.Background(), false, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", "m"))
	c := 0
	for ss.Next() {
		c++
	}
	require.NoError(n.t, ss.Err())
	return c
}

type sample struct {
	t int64
	v float64
}

// dump returns the matching float samples in the node's local state, by series.
func (n *testNode) dump(ms ...*labels.Matcher) (map[string][]sample, error) {
	q, err := n.fsm.Querier(math.MinInt64/2, math.MaxInt64/2)
	if err != nil {
		return nil, err
	}
	defer q.Close()
	out := map[string][]sample{}
	ss := q.Select(context.Background(), true, nil, ms...)
	for ss.Next() {
		it := ss.At().Iterator(nil)
		var row []sample
		for it.Next() == chunkenc.ValFloat {
			t, v := it.At()
			row = append(row, sample{t, v})
		}
		if it.Err() != nil {
			return nil, it.Err()
		}
		out[ss.At().Labels().String()] = row
	}
	return out, ss.Err()
}

func (n *testNode) waitReady() {
	n.t.Helper()
	for deadline := time.Now().Add(time.Minute); n.Ready() != nil; time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			require.NoError(n.t, n.Ready(), "node %s", n.ID())
		}
	}
}

func (n *testNode) waitCount(want int) {
	n.t.Helper()
	require.Eventually(n.t, func() bool { return n.count() == want }, 60*time.Second, 10*time.Millisecond, "node %s", n.ID())
}

// startCluster starts a three-node cluster and waits until it is ready. change may adjust each
// node's configuration.
func startCluster(t *sim, change func(*cluster.Config)) []*testNode {
	t.Helper()
	return formCluster(t, change, func(int) uint32 { return 0 })
}

// startClusterAt is like startCluster, but node i supports log format levels only up to level(i).
func startClusterAt(t *sim, level func(i int) uint32) []*testNode {
	t.Helper()
	return formCluster(t, nil, level)
}

func formCluster(t *sim, change func(*cluster.Config), level func(i int) uint32) []*testNode {
	t.Helper()
	var nodes []*testNode
	for i := range 3 {
		cfg := cluster.Config{NodeID: fmt.Sprintf("n%d", i), BootstrapExpect: 3, Version: "v1", HTTPAddress: fmt.Sprintf("h%d:1", i)}
		for _, n := range nodes {
			cfg.Peers = append(cfg.Peers, n.Roster.Address())
		}
		if change != nil {
			change(&cfg)
		}
		nodes = append(nodes, startNodeAt(t, cfg, level(i)))
	}
	for _, n := range nodes {
		n.waitReady()
	}
	return nodes
}

// leaderOf waits for a leader and returns it and the other running nodes.
func leaderOf(t testing.TB, nodes []*testNode) (*testNode, []*testNode) {
	t.Helper()
	var leader *testNode
	var rest []*testNode
	require.Eventually(t, func() bool {
		leader, rest = nil, nil
		for _, n := range nodes {
			if n.down {
				continue
			}
			if id, ok := n.Roster.Leader(); ok && id == n.ID() && n.Requests.Staleness() < 3*time.Second {
				leader = n
			} else {
				rest = append(rest, n)
			}
		}
		return leader != nil
	}, 60*time.Second, 10*time.Millisecond)
	return leader, rest
}
