// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admission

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
)

const mib = 1 << 20

// fakeHeap is a process whose reads take what their accounts say, or more.
type fakeHeap struct {
	collections atomic.Uint64
	live        atomic.Int64
}

func (h *fakeHeap) Live() (int64, uint64) { return h.live.Load(), h.collections.Load() }

func (h *fakeHeap) Collect() { h.collections.Add(1) }

// newBudget has 700 MiB for one read, of 800 MiB for all.
func newBudget(t *testing.T) (*Budget, *fakeHeap) {
	h := &fakeHeap{}
	h.live.Store(100 * mib)
	h.collections.Store(1)
	b := New(Options{
		Patience: time.Minute, Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
		Series: func() int64 { return 0 }, Limit: func() int64 { return 1200 * mib }, Live: h.Live, Collect: h.Collect,
	})
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	b.mu.Lock()
	defer b.mu.Unlock()
	b.look()
	require.EqualValues(t, 800*mib, b.room())
	return b, h
}

// begin is a read with some memory.
func begin(t *testing.T, b *Budget, kind string, bytes int64) (context.Context, *Read) {
	ctx, r := b.Begin(t.Context(), kind, "")
	require.NoError(t, r.take(ctx, bytes))
	return ctx, r
}

// later takes memory in the background.
func later(ctx context.Context, r *Read, bytes int64) <-chan error {
	done := make(chan error, 1)
	go func() { done <- r.take(ctx, bytes) }()
	synctest.Wait()
	return done
}

func TestReadsWaitForEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, _ := newBudget(t)
		_, first := begin(t, b, "query", 500*mib)
		ctx, second := b.Begin(t.Context(), "query", "")
		waits := later(ctx, second, 400*mib)
		require.Empty(t, waits)

		_, little := begin(t, b, "query", mib) // passes
		little.End()
		ctx, third := b.Begin(t.Context(), "query", "")
		behind := later(ctx, third, 100*mib)
		require.Empty(t, behind, "or the second one would never find room")
		_, rule := begin(t, b, KindRule, 200*mib)
		rule.End()

		first.End()
		require.NoError(t, <-waits)
		require.NoError(t, <-behind)
		second.End()
		third.End()
		require.Zero(t, b.held)
	})
}

func TestReadThatNeverFits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, h := newBudget(t)
		ctx, r := b.Begin(t.Context(), "query", "")
		defer r.End()
		err := r.take(ctx, 750*mib)
		require.ErrorContains(t, err, "takes at least 750MiB of memory, and this node has 700MiB for reads")
		require.Equal(t, 422, r.Refusal().Status())
		require.GreaterOrEqual(t, h.collections.Load(), uint64(3), "it might have fitted without the garbage")
		require.Error(t, ctx.Err())
	})
}

// What was garbage at the last collection does not count against a read for ever.
func TestGarbageMakesRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, h := newBudget(t)
		h.live.Store(900 * mib)
		h.Collect()
		ctx, r := b.Begin(t.Context(), "query", "")
		defer r.End()
		waits := later(ctx, r, 500*mib)
		require.Empty(t, waits)
		h.live.Store(100 * mib)
		require.NoError(t, <-waits)
	})
}

// Two reads that hold what the other one needs do not stand still: the older one goes on.
func TestNoStandstill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, _ := newBudget(t)
		ctx1, older := begin(t, b, "query", 350*mib)
		ctx2, newer := begin(t, b, "query", 350*mib)
		second := later(ctx2, newer, 100*mib)
		first := later(ctx1, older, 100*mib)
		require.ErrorContains(t, <-second, "ask again later")
		require.Equal(t, 503, newer.Refusal().Status())
		newer.End()
		require.NoError(t, <-first)
		older.End()
	})
}

func TestImpatience(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, _ := newBudget(t)
		_, first := begin(t, b, "query", 600*mib)
		defer first.End()
		ctx, cancel := context.WithCancel(t.Context())
		ctx, canceled := b.Begin(ctx, "query", "")
		waits := later(ctx, canceled, 200*mib)
		cancel()
		require.ErrorIs(t, <-waits, context.Canceled)
		canceled.End()
		ctx, second := b.Begin(t.Context(), "query", "")
		defer second.End()
		began := time.Now()
		require.ErrorContains(t, second.take(ctx, 200*mib), "waited 1m0s")
		require.Equal(t, time.Minute, time.Since(began))
		require.EqualValues(t, 600*mib, b.held)
	})
}

// The accounts are wrong, and the heap says so.
func TestLastResort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, h := newBudget(t)
		ctx1, small := begin(t, b, "query", 10*mib)
		ctx2, large := begin(t, b, "query", 20*mib)
		defer small.End()
		defer large.End()
		h.live.Store(1100 * mib)
		h.Collect()
		<-ctx2.Done()
		require.ErrorContains(t, large.Err(), "largest read")
		require.Equal(t, 422, large.Refusal().Status())
		time.Sleep(time.Second)
		require.NoError(t, ctx1.Err(), "no second one before the next collection")
	})
}

// Many reads of all sizes, some in parts, some canceled: all come to an end, never more than there is is held, and nothing is left.
func TestManyReads(t *testing.T) {
	for seed := range uint64(20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { manyReads(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func manyReads(t *testing.T, random *rand.Rand) {
	b, _ := newBudget(t)
	b.opts.Patience = time.Hour
	var all sync.WaitGroup
	var answered atomic.Int32
	for range 100 {
		parts, part := 1+random.IntN(5), random.Int64N(150*mib)
		last, takes, patience := random.Int64N(10*mib), time.Duration(random.Int64N(int64(time.Second))), time.Hour
		if random.IntN(4) == 0 {
			patience = takes
		}
		kind := "query"
		if random.IntN(10) == 0 {
			kind = KindRule
		}
		all.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			ctx, r := b.Begin(ctx, kind, "")
			defer r.End()
			for range parts {
				if r.takePart(ctx, part) != nil {
					return
				}
			}
			r.leaveTurn()
			time.Sleep(takes)
			b.mu.Lock()
			require.LessOrEqual(t, b.held, b.room())
			b.mu.Unlock()
			if r.settle(ctx, r.holds()+last) == nil {
				answered.Add(1)
			}
		})
	}
	all.Wait()
	require.Greater(t, answered.Load(), int32(50))
	require.Zero(t, b.held)
	require.Empty(t, b.queue)
	require.Empty(t, b.turns)
	require.Nil(t, b.turn)
}
