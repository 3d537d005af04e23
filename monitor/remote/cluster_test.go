// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// shipNode is a node of a real cluster, with a Shipper.
type shipNode struct {
	t    *testing.T
	sink *sink

	mu sync.RWMutex // Read-locked while the node is in use, write-locked during a restart.
	*testnode.Node
	shipper *Shipper
}

func (n *shipNode) startShipper() {
	n.t.Helper()
	var err error
	n.shipper, err = NewShipper(ShipperOptions{
		Cluster: ClusterOf(n.Node.Node), Islands: noIslands{}, FSM: n.FSM, Dir: n.Config.Dir, Logger: n.Config.Logger, Registerer: n.Registry,
	})
	require.NoError(n.t, err)
	require.NoError(n.t, n.shipper.ApplyConfig(n.sink.conf(n.t)))
}

// restart stops the node before its Shipper can record the final positions, and starts it again.
func (n *shipNode) restart() {
	n.t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), testnode.Timeout)
	defer cancel()
	require.NoError(n.t, n.Shutdown(ctx))
	require.NoError(n.t, n.shipper.Stop(ctx))
	require.NoError(n.t, n.FSM.Close())
	n.Start()
	n.startShipper()
}

// write commits one sample and returns it in the form in which the sink records it.
func (n *shipNode) write(ctx context.Context, i int) (string, error) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	// Each series has a single writer, so its samples are in order.
	ls := labels.FromStrings("__name__", "m", "i", fmt.Sprint(i%99))
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	out, err := testnode.Write(ctx, n.FSM, n.Requests, func(b *fsm.Batch) {
		b.Series(ls)
		b.Add(storage.Sample{T: int64(1_000_000 + i), V: float64(i)})
	})
	if err == nil && len(out.Refused) > 0 {
		n.t.Errorf("sample %d was rejected: %v", i, out.Refused)
	}
	return fmt.Sprintf("%s %d %v", ls, 1_000_000+i, float64(i)), err
}

func startShipCluster(t *testing.T, dst *sink) []*shipNode {
	t.Helper()
	var nodes []*shipNode
	conf := cluster.Config{TrailingLogBytes: 1, SnapshotEntries: 300} // Truncate the log frequently.
	for _, node := range testnode.StartCluster(t, conf) {
		n := &shipNode{t: t, sink: dst, Node: node}
		n.startShipper()
		nodes = append(nodes, n)
	}
	testnode.StopOnCleanup(t, nodes, func(ctx context.Context, n *shipNode) {
		_, _ = n.Shutdown(ctx), n.shipper.Stop(ctx) // Both fail because ctx is already canceled.
		require.NoError(t, n.FSM.Close())
	})
	for _, n := range nodes { // Keep the current addresses across restarts.
		n.Config.ListenAddress = n.Roster.Address()
		n.Config.Peers = nil
		for _, other := range nodes {
			n.Config.Peers = append(n.Config.Peers, other.Roster.Address())
		}
	}
	awaitShipping(t, nodes)
	return nodes
}

// awaitShipping waits until all nodes are ready and know the endpoint's initial position.
func awaitShipping(t *testing.T, nodes []*shipNode) {
	t.Helper()
	require.Eventually(t, func() bool {
		for _, n := range nodes {
			if n.Ready() != nil || len(n.FSM.SendPositions()) != 1 {
				return false
			}
		}
		return true
	}, testnode.Timeout, 10*time.Millisecond)
}

// shipWriters writes samples through all nodes, and retries each until it is acknowledged.
type shipWriters struct {
	nodes []*shipNode
	wg    sync.WaitGroup

	mu     sync.Mutex // Protects the fields below.
	acked  []string
	failed int // Number of failed attempts. Their samples may be in the log twice.
}

const shipWriterCount = 3

func (w *shipWriters) start(ctx context.Context) {
	for first := range shipWriterCount {
		w.wg.Go(func() {
			for i := first; ctx.Err() == nil; i += shipWriterCount {
				for ctx.Err() == nil && !w.write(ctx, i) {
				}
				timeutil.Sleep(ctx, time.Millisecond)
			}
		})
	}
}

func (w *shipWriters) write(ctx context.Context, i int) bool {
	want, err := w.nodes[i/3%3].write(ctx, i)
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		w.failed++
		return false
	}
	w.acked = append(w.acked, want)
	return true
}

func (w *shipWriters) written() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.acked)
}

// committed returns an index that is at least as high as any node's applied index.
func committed(t *testing.T, nodes []*shipNode) (index uint64) {
	t.Helper()
	require.Eventually(t, func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var err error
		index, err = testnode.Leader(t, nodes).Requests.ReadIndex(ctx)
		return err == nil
	}, testnode.Timeout, 10*time.Millisecond)
	return index
}

// awaitTermEnd waits until the past terms of n have stopped sending.
func (n *shipNode) awaitTermEnd() {
	m := n.shipper.metrics
	require.Eventually(n.t, func() bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		return len(m.running) == 0
	}, testnode.Timeout, 5*time.Millisecond, "the term did not end")
}

// Under write load, leaders are replaced and restarted without recording their final positions. All
// samples must arrive. The only duplicates are samples written after the last recorded position and
// before the old leader stopped.
func TestRemoteWriteAcrossFailovers(t *testing.T) {
	t.Parallel()
	const rounds = 2 // One leadership transfer and one restart.
	dst := newSink(t)
	nodes := startShipCluster(t, dst)
	ctx, cancel := context.WithCancel(t.Context())
	w := &shipWriters{nodes: nodes}
	w.start(ctx)
	_, term := testnode.Leader(t, nodes).FSM.Applied()
	onlyPlannedElections := true // Whether all elections were caused by the test.
	unrecorded := uint64(0)      // Number of entries that the failovers may send again.
	for round := range rounds {
		before := w.written()
		require.Eventually(t, func() bool { return w.written() > before+200 }, testnode.Timeout, 10*time.Millisecond)
		l := testnode.Leader(t, nodes)
		at, _ := l.FSM.MinSendPosition()
		require.Eventually(t, func() bool { // The position must advance under constant load.
			now, _ := l.FSM.MinSendPosition()
			return now > at+100
		}, testnode.Timeout, 10*time.Millisecond)
		recorded, _ := l.FSM.MinSendPosition()
		if round%2 == 1 {
			l.restart()
		} else if l.Failover.TransferLeadership(t.Context(), "") == nil {
			l.awaitTermEnd()
		} else {
			onlyPlannedElections = false
		}
		unrecorded += committed(t, nodes) - recorded
	}
	cancel()
	w.wg.Wait()
	dst.await(t, w.acked...)
	skipped := 0.0
	for _, n := range nodes {
		skipped += testnode.Sum(t, n.Registry, "deucalion_remote_storage_skipped_entries_total")
	}
	require.Zero(t, skipped)
	_, last := testnode.Leader(t, nodes).FSM.Applied()
	// A write that was in flight during a leader change may be in the log twice.
	limit := int(unrecorded) + w.failed + shipWriterCount*rounds
	t.Logf("%d samples acknowledged and delivered, %d duplicates (limit %d), %d terms", len(w.acked), dst.duplicates(), limit, last-term+1)
	if onlyPlannedElections && last-term == rounds {
		require.LessOrEqual(t, dst.duplicates(), limit, "only samples after the recorded position may be sent again")
	}
	require.Less(t, dst.duplicates(), len(w.acked), "a failover must not resend the whole log")
}
