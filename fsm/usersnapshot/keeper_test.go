// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package usersnapshot

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

// store is a key-value store that all nodes see at once.
type store struct {
	mu       sync.Mutex
	values   kv.Snapshot
	index    atomic.Uint64
	noQuorum atomic.Bool
}

func (s *store) Value(key string) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.values.Value(key)
}

func (s *store) Values(prefix string) map[string][]byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.values.Values(prefix)
}

func (*store) Changed(string) <-chan struct{} { return nil }

func (s *store) Put(_ context.Context, _ uint64, changes kv.Changes) error {
	values, err := changes.Encoded()
	if len(values) > 0 && s.noQuorum.Load() {
		return errors.New("no quorum")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.index.Add(1)
	for key, value := range values {
		s.values[key] = value
		if value == nil {
			delete(s.values, key)
		}
	}
	return err
}

func (s *store) mark(t *testing.T, marks Marks, node, name string) {
	var changes kv.Changes
	marks.Add(&changes, s, Mark{Node: node, Index: s.index.Load()}, name)
	require.NoError(t, s.Put(t.Context(), kv.Unfenced, changes))
}

type testNode struct {
	*Dir
	t      *testing.T
	keeper *Keeper
	// capacity is the number of copies with which the disk still has space.
	capacity atomic.Int64
}

// withNodes runs a test with two nodes, "a" and "b", in simulated time.
func withNodes(t *testing.T, test func(t *testing.T, s *store, a, b *testNode)) {
	synctest.Test(t, func(t *testing.T) {
		s := &store{values: kv.Snapshot{}}
		start := func(id string) *testNode {
			dir, err := Open(t.TempDir())
			require.NoError(t, err)
			n := &testNode{Dir: dir, t: t}
			n.capacity.Store(1 << 30)
			n.keeper = NewKeeper(KeeperConfig{
				NodeID: id, Dir: dir, State: s, Writer: s, Applied: s.index.Load, Logger: slog.New(slog.DiscardHandler),
				HasSpace: func() bool { return int64(len(n.names())) <= n.capacity.Load() },
			})
			go n.keeper.Run(t.Context())
			return n
		}
		a, b := start("a"), start("b")
		synctest.Wait()
		test(t, s, a, b)
	})
}

func writeBlock(dir string) error {
	chunks := filepath.Join(dir, "block", "chunks")
	return errors.Join(os.MkdirAll(chunks, 0o777), os.WriteFile(filepath.Join(chunks, "000001"), []byte("samples"), 0o666))
}

func (n *testNode) create(names ...string) {
	for _, name := range names {
		require.NoError(n.t, n.Create(name, writeBlock))
	}
}

func (n *testNode) names() []string {
	names, _ := n.Names()
	return names
}

func (n *testNode) at(name string) string { return filepath.Join(n.path, name) }

// settle lets one node write its marks, and the other one act on them.
func settle() {
	time.Sleep(2 * checkInterval)
	synctest.Wait()
}

func TestRemovedSnapshotsGiveWay(t *testing.T) {
	withNodes(t, func(t *testing.T, s *store, a, b *testNode) {
		all := []string{"1-kept", "2-removed", "3-moved", "4-emptied"}
		a.create(all...)
		b.create(all...)
		require.NoError(t, os.RemoveAll(a.at("2-removed")))
		require.NoError(t, os.Rename(a.at("3-moved"), a.at("archive")))
		require.NoError(t, os.Remove(a.at("4-emptied/block/chunks/000001")))
		settle()
		require.Equal(t, all, b.names(), "the copies stay while there is space")
		copies, err := b.Copies()
		require.NoError(t, err)
		require.Equal(t, []Info{{"1-kept", StateKept, []string{"b"}}, {"2-removed", StateRemoved, []string{"b"}}},
			Merge(s, map[string][]Copy{"b": copies})[:2])

		b.capacity.Store(3)
		settle()
		require.Equal(t, []string{"1-kept", "3-moved", "4-emptied"}, b.names(), "only the oldest must give way")

		a.capacity.Store(0)
		b.capacity.Store(0)
		settle()
		require.Equal(t, []string{"1-kept"}, b.names())
		require.Subset(t, a.names(), []string{"1-kept", "archive"})
		require.Equal(t, 3.0, testutil.ToFloat64(b.keeper.dropped.WithLabelValues(reasonSpace)))
	})
}

func TestSnapshotThatNobodyRemovedIsKept(t *testing.T) {
	withNodes(t, func(t *testing.T, _ *store, a, b *testNode) {
		b.create("never-on-a", "unreadable")
		for _, n := range []*testNode{a, b} {
			require.NoError(t, n.Create("without-blocks", func(string) error { return nil }))
		}
		a.create("unreadable")
		require.NoError(t, os.RemoveAll(a.path))
		require.NoError(t, os.Symlink(a.path, a.path)) // Every access fails, but not because a file is missing.
		b.capacity.Store(0)
		settle()
		require.Equal(t, []string{"never-on-a", "unreadable", "without-blocks"}, b.names())
	})
}

func TestRemovalIsReportedWhenQuorumReturns(t *testing.T) {
	withNodes(t, func(t *testing.T, s *store, a, b *testNode) {
		a.create("x")
		b.create("x")
		b.capacity.Store(0)
		s.noQuorum.Store(true)
		require.NoError(t, os.RemoveAll(a.path))
		settle()
		require.Positive(t, testutil.ToFloat64(a.keeper.failures))
		s.noQuorum.Store(false)
		settle()
		require.Empty(t, b.names())
	})
}

func TestUnpackedArchiveBelongsToOperator(t *testing.T) {
	withNodes(t, func(t *testing.T, s *store, a, _ *testNode) {
		a.create("x")
		s.mark(t, Deleted, "b", "x")
		settle()
		require.Empty(t, a.names())
		require.NoError(t, writeBlock(a.at("x")))
		a.capacity.Store(0)
		settle()
		require.Equal(t, []string{"x"}, a.names())
	})
}

// A mark without a call is what a crash of the serving node leaves.
func TestAbandonedCallLeavesNoCopy(t *testing.T) {
	withNodes(t, func(t *testing.T, s *store, a, b *testNode) {
		end := a.BeginCall("x")
		s.mark(t, Pending, "a", "x")
		a.create("x")
		b.create("x")
		settle()
		require.Equal(t, []string{"x"}, b.names(), "the call is still running")
		end()
		settle()
		require.Empty(t, a.names())
		require.Empty(t, b.names())
		require.Empty(t, Pending.IDs(s))
	})
}

// The node that has crashed may not have applied the confirmation yet.
func TestReplayedPendingMarkDeletesNothing(t *testing.T) {
	withNodes(t, func(t *testing.T, s *store, a, b *testNode) {
		a.SkipUntil(func() bool { return false })
		s.mark(t, Pending, "a", "x")
		b.create("x")
		settle()
		require.Equal(t, []string{"x"}, b.names())
	})
}

func TestRemovedCopiesAreBounded(t *testing.T) {
	withNodes(t, func(t *testing.T, s *store, a, _ *testNode) {
		for i := range maxRemovedCopies + 2 {
			name := fmt.Sprintf("%04d", i)
			a.create(name)
			s.mark(t, Removed, "b", name)
		}
		settle()
		require.Len(t, a.names(), maxRemovedCopies)
		require.Equal(t, "0002", a.names()[0])
		require.Len(t, a.ledger.list(), maxRemovedCopies)
	})
}

func TestOldestMarksAreDiscarded(t *testing.T) {
	s := &store{values: kv.Snapshot{}}
	s.mark(t, Deleted, "a", "z-oldest")
	var names []string
	for i := range maxMarks - 1 {
		names = append(names, fmt.Sprint("m", i))
	}
	var changes kv.Changes
	Deleted.Add(&changes, s, Mark{Index: s.index.Load()}, names...)
	require.NoError(t, s.Put(t.Context(), kv.Unfenced, changes))
	s.mark(t, Deleted, "a", "a-newest")
	require.Equal(t, maxMarks, len(Deleted.IDs(s)))
	require.False(t, Deleted.Has(s, "z-oldest"))
	require.True(t, Deleted.Has(s, "a-newest"))
}
