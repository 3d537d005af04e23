// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/storage"
)

const (
	partitionMillis = int64(2 * time.Hour / time.Millisecond)
	fillSeries      = 10
	fillSamples     = 600 // Samples per series and partition. A partition is about 60 kB.
)

// fill writes the two-hour partitions [from, to), which become blocks.
func (n *testNode) fill(from, to int) {
	n.t.Helper()
	for part := from; part < to; part++ {
		rng := rand.New(rand.NewPCG(uint64(part), 0))
		for lo := int64(0); lo < fillSamples; lo += 100 {
			b := n.fsm.NewBatch()
			for s := range fillSeries {
				b.Series(labels.FromStrings("__name__", "fill", "s", fmt.Sprint(s)))
				for i := lo; i < lo+100; i++ {
					b.Add(storage.Sample{T: (int64(part)+1)*partitionMillis + i*partitionMillis/fillSamples, V: rng.Float64()})
				}
			}
			ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
			_, err := b.Commit(ctx, n.Requests)
			cancel()
			b.Release()
			require.NoError(n.t, err)
		}
	}
}

// padLog appends more entries than a snapshot leaves as trailing log.
func (n *testNode) padLog() {
	n.t.Helper()
	var g errgroup.Group
	for range 16 {
		g.Go(func() error {
			for range 20 {
				ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
				_, err := n.Requests.Propose(ctx, entry.EncodeNoop())
				cancel()
				if err != nil {
					return err
				}
			}
			return nil
		})
	}
	require.NoError(n.t, g.Wait())
}

// content returns the number and a hash of the samples from fill in the node's local state.
func (n *testNode) content() string {
	n.t.Helper()
	q, err := n.fsm.Querier(math.MinInt64, math.MaxInt64)
	require.NoError(n.t, err)
	defer q.Close()
	ss := q.Select(context.Background(), true, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", "fill"))
	h := xxhash.New()
	samples := 0
	var it chunkenc.Iterator
	var sample [16]byte
	for ss.Next() {
		fmt.Fprintln(h, ss.At().Labels())
		it = ss.At().Iterator(it)
		for it.Next() != chunkenc.ValNone {
			ts, v := it.At()
			binary.LittleEndian.PutUint64(sample[:8], uint64(ts))
			binary.LittleEndian.PutUint64(sample[8:], math.Float64bits(v))
			_, _ = h.Write(sample[:])
			samples++
		}
		require.NoError(n.t, it.Err())
	}
	require.NoError(n.t, ss.Err())
	return fmt.Sprintf("%d samples, %x", samples, h.Sum64())
}

// lagging is a three-node cluster in which one node needs entries that the others have truncated.
type lagging struct {
	nodes         []*testNode
	leader, other *testNode
	behind        *testNode
	// The number of partitions written in total, and of those that behind has missed.
	total, missing int
}

// newInSync returns a cluster in which all nodes still have the same data and a snapshot of it.
func newInSync(t *sim, change func(*cluster.Config)) *lagging {
	t.Helper()
	l := &lagging{total: 12, missing: 2}
	for i := range 3 {
		p := newProxy(t)
		cfg := cluster.Config{
			NodeID: fmt.Sprintf("n%d", i), BootstrapExpect: 3, TrailingLogBytes: 1, LogSegmentBytes: 64 << 10,
			AdvertiseAddress: p.ln.Addr().String(),
		}
		for _, n := range l.nodes {
			cfg.Peers = append(cfg.Peers, n.Roster.Address())
		}
		if change != nil {
			change(&cfg)
		}
		l.nodes = append(l.nodes, startNodeWith(t, cfg, 0, storage.Options{MaxBlockSpan: 2 * time.Hour}, p))
	}
	// Let the first node find the others too, in case it restarts with an empty directory.
	l.nodes[0].cfg.Peers = []string{l.nodes[1].Roster.Address(), l.nodes[2].Roster.Address()}
	for _, n := range l.nodes {
		n.waitReady()
	}
	var rest []*testNode
	l.leader, rest = leaderOf(t, l.nodes)
	l.behind, l.other = rest[0], rest[1]
	l.leader.fill(0, l.total-l.missing)
	l.waitInSync(l.total - l.missing)
	for _, n := range l.nodes {
		require.NoError(t, n.Snapshot(t.Context()))
	}
	return l
}

// waitInSync waits until all nodes have the given number of partitions.
func (l *lagging) waitInSync(parts int) {
	want := fmt.Sprintf("%d samples, ", parts*fillSeries*fillSamples)
	for _, n := range l.nodes {
		n.eventually(want, func() bool { return strings.HasPrefix(n.content(), want) })
	}
}

// newLagging returns a cluster in which one node is down and too far behind to catch up from the
// log.
func newLagging(t *sim, change func(*cluster.Config)) *lagging {
	t.Helper()
	l := newInSync(t, change)
	l.behind.crash()
	l.advance(t)
	return l
}

// advance writes the remaining partitions and takes two snapshots, so that no log reaches back to
// the position of the lagging node.
func (l *lagging) advance(t testing.TB) {
	t.Helper()
	for i := l.total - l.missing; i < l.total; i++ {
		l.leader.fill(i, i+1)
		require.NoError(t, l.leader.Snapshot(t.Context()))
		l.leader.padLog()
		require.NoError(t, l.other.Snapshot(t.Context()))
	}
	// A busy machine may have caused another election.
	led := l.leader
	l.leader, _ = leaderOf(t, []*testNode{l.leader, l.other})
	if l.leader != led { // Make sure that the follower has the newer snapshot.
		l.other = led
		l.leader.padLog()
		require.NoError(t, l.other.Snapshot(t.Context()))
	}
}

// newestSnapshot returns the directory and the manifest of the node's newest snapshot.
func (n *testNode) newestSnapshot() (dir string, newest snapshot.Manifest) {
	n.t.Helper()
	for _, d := range n.snapshotDirs() {
		m, err := snapshot.ReadManifest(d)
		require.NoError(n.t, err)
		if m.Index >= newest.Index {
			dir, newest = d, m
		}
	}
	return dir, newest
}

// offered returns the size of the snapshot that the node would offer as the leader.
func (n *testNode) offered() int64 {
	n.t.Helper()
	_, m := n.newestSnapshot()
	return m.Bytes()
}

func (n *testNode) eventually(what string, f func() bool) {
	n.t.Helper()
	require.Eventually(n.t, f, time.Minute, 50*time.Millisecond, "%s: timed out waiting for condition: %s", n.ID(), what)
}

// requireCaughtUp waits until the lagging node has caught up from a snapshot, and compares its data
// with the leader's.
func (l *lagging) requireCaughtUp(t testing.TB) {
	t.Helper()
	n := l.behind
	n.eventually("ready", func() bool { return n.Ready() == nil })
	leader, _ := leaderOf(t, l.nodes)
	n.eventually("the node has the leader's data", func() bool { return n.content() == leader.content() })
	require.Positive(t, n.metric("deucalion_raft_snapshot_installs_total"), "the node must have installed a snapshot")
	n.eventually("the staging directory is removed", func() bool {
		_, err := os.Stat(n.stagingDir())
		return os.IsNotExist(err)
	})
	require.Zero(t, n.metric("deucalion_raft_catchup_active"))
	dir, m := n.newestSnapshot()
	require.NoError(t, snapshot.Verifier(true)(dir))
	require.NotZero(t, m.Index)
}

func (n *testNode) stagingDir() string { return filepath.Join(n.cfg.Dir, "snapshots-raft", "incoming") }

func (n *testNode) snapshotDirs() []string {
	dirs, err := filepath.Glob(filepath.Join(n.cfg.Dir, "snapshots-raft", "*-*-*", "data"))
	require.NoError(n.t, err)
	return dirs
}

func (n *testNode) fetched() int64 {
	return int64(n.metric("deucalion_raft_catchup_fetched_bytes_total"))
}

func (n *testNode) kept() int64 { return int64(n.metric("deucalion_raft_catchup_kept_bytes_total")) }

// wipe deletes the data directory of a stopped node. The configured node ID stays the same.
func (n *testNode) wipe() {
	n.t.Helper()
	require.True(n.t, n.down)
	require.NoError(n.t, os.RemoveAll(n.cfg.Dir))
}
