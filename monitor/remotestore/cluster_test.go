// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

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
	"github.com/deucaliondb/deucalion/monitor/internal/testnode"
	"github.com/deucaliondb/deucalion/storage"
)

// shipNode is a node of a real cluster that ships.
type shipNode struct {
	t  *testing.T
	to *sink

	mu sync.RWMutex // held to read while the node is used, to write while it is stopped and started
	*testnode.Node
	shipper *Shipper
}

func (n *shipNode) startShipper() {
	n.t.Helper()
	var err error
	n.shipper, err = NewShipper(ShipperOptions{Log: n.Node.Node, FSM: n.FSM, Dir: n.Config.Dir, Logger: n.Config.Logger, Registerer: n.Registry})
	require.NoError(n.t, err)
	require.NoError(n.t, n.shipper.ApplyConfig(n.to.conf(n.t)))
}

// restart ends the node without a word of where its shipper was, and starts it again.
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

// write commits one sample and returns what the sink is to get.
func (n *shipNode) write(ctx context.Context, i int) (string, error) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	ls := labels.FromStrings("__name__", "m", "i", fmt.Sprint(i%99)) // a series has one of three writers, so all comes in order
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	out, err := testnode.Write(ctx, n.FSM, n, func(b *fsm.Batch) {
		b.Series(ls)
		b.Add(storage.Sample{T: int64(1_000_000 + i), V: float64(i)})
	})
	if err == nil && len(out.Refused) > 0 {
		n.t.Errorf("sample %d is refused: %v", i, out.Refused)
	}
	return fmt.Sprintf("%s %d %v", ls, 1_000_000+i, float64(i)), err
}

func startShipCluster(t *testing.T, to *sink) []*shipNode {
	t.Helper()
	var nodes []*shipNode
	conf := cluster.Config{TrailingLogBytes: 1, SnapshotEntries: 300} // the log is truncated all the time
	for _, node := range testnode.StartCluster(t, conf) {
		n := &shipNode{t: t, to: to, Node: node}
		n.startShipper()
		nodes = append(nodes, n)
	}
	testnode.StopOnCleanup(t, nodes, func(ctx context.Context, n *shipNode) {
		_, _ = n.Shutdown(ctx), n.shipper.Stop(ctx) // the steps that had no time are errors
		require.NoError(t, n.FSM.Close())
	})
	for _, n := range nodes { // later starts find each other by the addresses of this one
		n.Config.ListenAddress = n.Address()
		n.Config.Peers = nil
		for _, other := range nodes {
			n.Config.Peers = append(n.Config.Peers, other.Address())
		}
	}
	awaitShipping(t, nodes)
	return nodes
}

// awaitShipping waits until all nodes are ready and one of them knows where to begin.
func awaitShipping(t *testing.T, nodes []*shipNode) {
	t.Helper()
	require.Eventually(t, func() bool {
		for _, n := range nodes {
			if n.Ready() != nil || len(n.FSM.Shipped()) != 1 {
				return false
			}
		}
		return true
	}, testnode.Timeout, 10*time.Millisecond)
}

// shipWriters write samples through all nodes, each until it is acknowledged.
type shipWriters struct {
	nodes []*shipNode
	wg    sync.WaitGroup

	mu     sync.Mutex // protects the following
	acked  []string
	failed int // attempts; what they have written may be in the log twice
}

const shipWriterCount = 3

func (w *shipWriters) start(ctx context.Context) {
	for first := range shipWriterCount {
		w.wg.Go(func() {
			for i := first; ctx.Err() == nil; i += shipWriterCount {
				for ctx.Err() == nil && !w.write(ctx, i) {
				}
				cluster.Sleep(ctx, time.Millisecond)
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

// committed is an index that covers all that any node has applied.
func committed(t *testing.T, nodes []*shipNode) (index uint64) {
	t.Helper()
	require.Eventually(t, func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var err error
		index, err = testnode.Leader(t, nodes).ReadIndex(ctx)
		return err == nil
	}, testnode.Timeout, 10*time.Millisecond)
	return index
}

// awaitNoTerm waits until nothing is sent by the terms of n that are over.
func (n *shipNode) awaitNoTerm() {
	n.shipper.mu.Lock()
	term := n.shipper.term
	n.shipper.mu.Unlock()
	if term == nil {
		return
	}
	select {
	case <-term.ended:
		n.shipper.ending.Wait()
	case <-time.After(testnode.Timeout):
		n.t.Error("the term does not end")
	}
}

// Leaders are replaced and stopped, without a word of where they were, while others write. What is sent twice was written
// after the last position that was noted, and before the old leader had ended.
func TestShipThroughFailovers(t *testing.T) {
	t.Parallel()
	const rounds = 2 // a transfer and a restart
	to := newSink(t)
	nodes := startShipCluster(t, to)
	ctx, cancel := context.WithCancel(t.Context())
	w := &shipWriters{nodes: nodes}
	w.start(ctx)
	_, term := testnode.Leader(t, nodes).FSM.Applied()
	calm := true         // no elections but those of the test
	unnoted := uint64(0) // entries that a failover may repeat
	for round := range rounds {
		before := w.written()
		require.Eventually(t, func() bool { return w.written() > before+200 }, testnode.Timeout, 10*time.Millisecond)
		l := testnode.Leader(t, nodes)
		at, _ := l.FSM.ShippedFrom()
		require.Eventually(t, func() bool { // under constant load
			now, _ := l.FSM.ShippedFrom()
			return now > at+100
		}, testnode.Timeout, 10*time.Millisecond)
		noted, _ := l.FSM.ShippedFrom()
		if round%2 == 1 {
			l.restart()
		} else if l.TransferLeadership(t.Context(), "") == nil {
			l.awaitNoTerm()
		} else {
			calm = false
		}
		unnoted += committed(t, nodes) - noted
	}
	cancel()
	w.wg.Wait()
	to.await(t, w.acked...)
	skipped := 0.0
	for _, n := range nodes {
		skipped += testnode.Sum(t, n.Registry, "deucalion_remote_storage_skipped_entries_total")
	}
	require.Zero(t, skipped)
	_, last := testnode.Leader(t, nodes).FSM.Applied()
	// A write that was under way when the leader changed is in the log twice, perhaps.
	limit := int(unnoted) + w.failed + shipWriterCount*rounds
	t.Logf("%d samples acknowledged, all arrived, %d repeated, of at most %d, in %d terms", len(w.acked), to.repeats(), limit, last-term+1)
	if calm && last-term == rounds {
		require.LessOrEqual(t, to.repeats(), limit, "only what was not noted is sent again")
	}
	require.Less(t, to.repeats(), len(w.acked), "each failover repeats a stretch, not everything")
}
