// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package readbudget

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
)

// fakePinned is in the way of writes and of a cleanup while needed is set.
type fakePinned struct {
	generation uint32 // 0 if it has no flushed memtable.
	obsolete   bool
	needed     *atomic.Bool
}

func (p fakePinned) BlocksWrites() (uint32, bool) {
	return p.generation, p.generation != 0 && p.needed.Load()
}

func (p fakePinned) BlocksCleanup() bool { return p.obsolete && p.needed.Load() }

// beginPinning starts a read with an open querier.
func beginPinning(t *testing.T, b *Budget, kind string, data Pinned) (*Read, storage.Querier) {
	ctx, r := b.Begin(t.Context(), kind, "")
	q := Pinning(storage.NoopQuerier(), data)
	q.Select(ctx, true, nil)
	return r, q
}

// abortedAfter returns the indexes of the reads that are aborted after the given time.
func abortedAfter(d time.Duration, reads ...*Read) (aborted []int) {
	time.Sleep(d)
	synctest.Wait()
	for i, r := range reads {
		if r.Err() != nil {
			aborted = append(aborted, i)
		}
	}
	return aborted
}

func TestReadsYieldToWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, _ := newBudget(t)
		var needed atomic.Bool
		var reads []*Read
		for _, x := range []struct {
			kind       string
			generation uint32
		}{{KindRule, 1}, {"read", 1}, {"query", 1}, {"read", 2}, {KindExport, 2}, {KindExport, 3}, {KindExport, 0}} {
			r, _ := beginPinning(t, b, x.kind, fakePinned{generation: x.generation, needed: &needed})
			reads = append(reads, r)
		}
		closed, q := beginPinning(t, b, KindExport, fakePinned{generation: 1, needed: &needed})
		require.NoError(t, q.Close())
		reads = append(reads, closed)

		require.Empty(t, abortedAfter(time.Hour, reads...))
		needed.Store(true)
		require.Equal(t, []int{4}, abortedAfter(yieldInterval, reads...))
		require.Equal(t, []int{4, 5}, abortedAfter(yieldInterval, reads...))
		require.Equal(t, []int{1, 2, 4, 5}, abortedAfter(yieldInterval, reads...))
		require.Equal(t, []int{1, 2, 3, 4, 5}, abortedAfter(time.Hour, reads...))
	})
}

func TestLongResponsesYieldToACleanup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, _ := newBudget(t)
		var needed atomic.Bool
		needed.Store(true)
		evaluating, _ := beginPinning(t, b, "query", fakePinned{obsolete: true, needed: &needed})
		current, _ := beginPinning(t, b, "read", fakePinned{needed: &needed})
		responding, _ := beginPinning(t, b, "read", fakePinned{obsolete: true, needed: &needed})
		for _, r := range []*Read{current, responding} {
			r.BeginWrite()
			r.EndWrite()
		}
		require.Empty(t, abortedAfter(maxClientWait-time.Second, evaluating, current, responding))
		require.Equal(t, []int{2}, abortedAfter(time.Hour, evaluating, current, responding))
	})
}

func TestStalledClientYieldsItsSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, _ := newBudget(t)
		_, stalled := begin(t, b, "read", 0)
		_, slow := begin(t, b, "read", 0)
		_, otherAPI := begin(t, b, "series", 0)
		for _, r := range []*Read{stalled, slow, otherAPI} {
			r.BeginWrite()
		}
		require.Empty(t, abortedAfter(time.Hour, stalled, slow, otherAPI), "a client may pause while there are slots")
		slow.EndWrite()
		slow.BeginWrite()
		_, queued := begin(t, b, "read", 0)
		defer queued.QueueBehind("read")()
		require.Equal(t, []int{0}, abortedAfter(time.Second, stalled, slow, otherAPI, queued))
	})
}

func TestSlowClientYieldsItsMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, _ := newBudget(t)
		_, slow := begin(t, b, "query", 400*mib)
		for range 10 {
			slow.BeginWrite()
			time.Sleep(maxClientWait / 2)
			slow.EndWrite()
		}
		_, running := begin(t, b, "query", 200*mib)
		ctx, waiting := begin(t, b, "query", 0)
		done := reserveAsync(ctx, waiting, 200*mib)
		require.Empty(t, abortedAfter(time.Second, slow, running), "the end of the running query is enough")
		running.End()
		require.NoError(t, <-done)

		optional := &Claim{Bytes: mib, Optional: 500 * mib}
		require.NoError(t, waiting.Acquire(ctx, optional))
		require.EqualValues(t, 100*mib, optional.Bytes)

		done = reserveAsync(ctx, waiting, 100*mib)
		require.Equal(t, []int{0}, abortedAfter(time.Second, slow, waiting))
		slow.End()
		require.NoError(t, <-done)
	})
}
