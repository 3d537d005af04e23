// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package readbudget

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/memory"
)

const mib = 1 << 20

// fakeHeap lets a test set the live heap size and count garbage collections.
type fakeHeap struct {
	limit       int64
	collections atomic.Uint64
	live        atomic.Int64
}

func (h *fakeHeap) Limit() int64 { return h.limit }

func (h *fakeHeap) Live() (int64, uint64) { return h.live.Load(), h.collections.Load() }

func (h *fakeHeap) Collect() { h.collections.Add(1) }

// newBudget returns a budget of 800 MiB, of which a single read may reserve 700 MiB.
func newBudget(t *testing.T) (*Budget, *fakeHeap) { return newBudgetOf(t, 800*mib) }

func newBudgetOf(t *testing.T, capacity int64) (*Budget, *fakeHeap) {
	h := &fakeHeap{limit: memory.LimitFor(capacity)}
	h.collections.Store(1)
	b := New(Options{
		MaxWait: time.Minute, Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
		Memory: memory.NewWithHeap(h),
	})
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	require.Equal(t, capacity, b.capacity())
	return b, h
}

// begin starts a read and reserves bytes for it.
func begin(t *testing.T, b *Budget, kind string, bytes int64) (context.Context, *Read) {
	ctx, r := b.Begin(t.Context(), kind, "")
	require.NoError(t, r.reserve(ctx, bytes))
	return ctx, r
}

// reserveAsync reserves memory in a new goroutine and returns a channel for the result.
func reserveAsync(ctx context.Context, r *Read, bytes int64) <-chan error {
	done := make(chan error, 1)
	go func() { done <- r.reserve(ctx, bytes) }()
	synctest.Wait()
	return done
}

func TestReadsWaitForEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, _ := newBudget(t)
		_, first := begin(t, b, "query", 500*mib)
		ctx, second := b.Begin(t.Context(), "query", "")
		result := reserveAsync(ctx, second, 400*mib)
		require.Empty(t, result)

		_, little := begin(t, b, "query", mib) // A small read bypasses the queue.
		little.End()
		ctx, third := b.Begin(t.Context(), "query", "")
		behind := reserveAsync(ctx, third, 100*mib)
		require.Empty(t, behind, "the third read must queue behind the second, which could starve otherwise")
		_, rule := begin(t, b, KindRule, 200*mib)
		rule.End()

		first.End()
		require.NoError(t, <-result)
		require.NoError(t, <-behind)
		second.End()
		third.End()
		require.Zero(t, b.reserved.Load())
	})
}

func TestOversizedReadIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, _ := newBudget(t)
		ctx, r := b.Begin(t.Context(), "query", "")
		defer r.End()
		err := r.reserve(ctx, 750*mib)
		require.ErrorContains(t, err, "needs at least 750 MiB of memory, but this node has only 700 MiB for queries")
		require.Equal(t, 422, r.Refusal().Status())
		require.Error(t, ctx.Err())
	})
}

// A read that does not fit beside a backlog of samples makes the storage flush, and waits for that.
func TestReadWaitsForFlush(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, _ := newBudget(t)
		policy := b.opts.Memory
		var samples atomic.Int64
		samples.Store(240 * mib)
		policy.Track(memory.Samples, samples.Load)

		ctx, r := b.Begin(t.Context(), "query", "")
		require.ErrorContains(t, r.reserve(ctx, 600*mib), "retry later")
		require.Equal(t, 503, r.Refusal().Status())
		r.End()
		require.Zero(t, policy.Used(memory.Queries))

		ctx, r = b.Begin(t.Context(), "query", "")
		defer r.End()
		result := reserveAsync(ctx, r, 600*mib)
		time.Sleep(time.Second)
		synctest.Wait()
		require.Less(t, policy.Allowance(memory.Samples), samples.Load())
		_, rule := begin(t, b, KindRule, 100*mib)
		rule.End()
		samples.Store(0)
		require.NoError(t, <-result)
		require.EqualValues(t, 600*mib, policy.Used(memory.Queries))
	})
}

func TestReadsAtSeriesLimit(t *testing.T) {
	b, _ := newBudget(t)
	series := b.opts.Memory.Allowance(memory.Series)
	b.opts.Memory.Track(memory.Series, func() int64 { return series })
	_, query := begin(t, b, "query", series/5)
	defer query.End()
	_, rule := begin(t, b, KindRule, series/12)
	rule.End()
}

// The memory of a finished read is collected before another read needs it, and only then.
func TestGarbageIsCollectedBeforeReuse(t *testing.T) {
	b, h := newBudget(t)
	for _, step := range []struct{ bytes, collections int64 }{{300 * mib, 0}, {300 * mib, 0}, {mib, 0}, {300 * mib, 2}, {300 * mib, 0}} {
		before := h.collections.Load()
		_, r := begin(t, b, "query", step.bytes)
		r.End()
		require.EqualValues(t, step.collections, h.collections.Load()-before)
	}
}

// If two reads each wait for memory that the other has reserved, the newer one is aborted and the
// older one continues.
func TestNoDeadlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, _ := newBudget(t)
		ctx1, older := begin(t, b, "query", 350*mib)
		ctx2, newer := begin(t, b, "query", 350*mib)
		second := reserveAsync(ctx2, newer, 100*mib)
		first := reserveAsync(ctx1, older, 100*mib)
		require.ErrorContains(t, <-second, "retry later")
		require.Equal(t, 503, newer.Refusal().Status())
		newer.End()
		require.NoError(t, <-first)
		older.End()
	})
}

func TestWaitIsCanceledOrTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, _ := newBudget(t)
		_, first := begin(t, b, "query", 600*mib)
		defer first.End()
		ctx, cancel := context.WithCancel(t.Context())
		ctx, canceled := b.Begin(ctx, "query", "")
		result := reserveAsync(ctx, canceled, 200*mib)
		cancel()
		require.ErrorIs(t, <-result, context.Canceled)
		canceled.End()
		ctx, second := b.Begin(t.Context(), "query", "")
		defer second.End()
		began := time.Now()
		require.ErrorContains(t, second.reserve(ctx, 200*mib), "waited 1m0s")
		require.Equal(t, time.Minute, time.Since(began))
		require.EqualValues(t, 600*mib, b.reserved.Load())
	})
}

// If the live heap shows that the reservations are too low, the largest read is aborted.
func TestLargestReadIsAbortedWhenHeapIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, h := newBudget(t)
		ctx1, small := begin(t, b, "query", 10*mib)
		ctx2, large := begin(t, b, "query", 20*mib)
		defer small.End()
		defer large.End()
		h.live.Store(1000 * mib)
		h.Collect()
		<-ctx2.Done()
		require.ErrorContains(t, large.Err(), "largest query")
		require.Equal(t, 422, large.Refusal().Status())
		time.Sleep(time.Second)
		require.NoError(t, ctx1.Err(), "no second read may be aborted before the next garbage collection")
	})
}

// TestManyReads runs concurrent reads of random sizes. Some reserve incrementally and some time
// out. All must return, the reservations must never exceed the budget, and none may leak.
func TestManyReads(t *testing.T) {
	for seed := range uint64(20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { manyReads(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func manyReads(t *testing.T, random *rand.Rand) {
	b, _ := newBudget(t)
	b.opts.MaxWait = time.Hour
	var all sync.WaitGroup
	var succeeded atomic.Int32
	for range 100 {
		parts, part := 1+random.IntN(5), random.Int64N(150*mib)
		last, duration, timeout := random.Int64N(10*mib), time.Duration(random.Int64N(int64(time.Second))), time.Hour
		if random.IntN(4) == 0 {
			timeout = duration
		}
		kind := "query"
		if random.IntN(10) == 0 {
			kind = KindRule
		}
		all.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			ctx, r := b.Begin(ctx, kind, "")
			defer r.End()
			for range parts {
				if r.reserveIncrement(ctx, &Claim{Bytes: part}) != nil {
					return
				}
			}
			r.ReleaseTurn()
			time.Sleep(duration)
			b.mu.Lock()
			require.LessOrEqual(t, b.reserved.Load(), b.capacity())
			b.mu.Unlock()
			if r.Resize(ctx, r.Reserved()+last) == nil {
				succeeded.Add(1)
			}
		})
	}
	all.Wait()
	require.Greater(t, succeeded.Load(), int32(50))
	require.Zero(t, b.reserved.Load())
	require.Empty(t, b.queue)
	require.Empty(t, b.turnQueue)
	require.Nil(t, b.turn)
}

func TestRuleTakesMemoryFromLargestQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, _ := newBudget(t)
		aborted, large := begin(t, b, "query", 500*mib)
		context.AfterFunc(aborted, large.End)
		_, other := begin(t, b, "query", 150*mib)
		began := time.Now()
		begin(t, b, KindRule, 200*mib)
		require.Less(t, time.Since(began), 2*maxRuleWait)
		require.Equal(t, 503, large.Refusal().Status())
		require.NoError(t, other.Err())
	})
}
