// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package flow

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"
)

func TestInflight(t *testing.T) {
	f := NewInflight(2*minWeight, prometheus.NewGauge(prometheus.GaugeOpts{}))
	a, err := f.Admit(t.Context(), 1, false)
	require.NoError(t, err)
	a.Hold()
	b, err := f.Admit(t.Context(), minWeight, false)
	require.NoError(t, err)
	_, err = f.Admit(t.Context(), 1, false)
	require.ErrorIs(t, err, ErrOverloaded)
	a.Release()
	_, err = f.Admit(t.Context(), 1, false)
	require.ErrorIs(t, err, ErrOverloaded, "the ticket still has a second reference")
	a.Release()
	c, err := f.Admit(t.Context(), 1, false)
	require.NoError(t, err)
	b.Release()
	c.Release()
	d, err := f.Admit(t.Context(), 1<<30, false)
	require.NoError(t, err, "an entry above the limit must be admitted when nothing else is in flight")
	d.Release()
	require.Zero(t, testutil.ToFloat64(f.bytes))
}

func TestBatcherSharesOnlyLaterRounds(t *testing.T) {
	var calls atomic.Int64
	gate := make(chan struct{})
	b := NewBatcher(t.Context(), func(context.Context) (uint64, error) {
		n := calls.Add(1)
		<-gate
		return uint64(n), nil
	})
	var wg sync.WaitGroup
	var first uint64
	wg.Go(func() { first, _ = b.Do(t.Context()) })
	require.Eventually(t, func() bool { return calls.Load() == 1 }, 5*time.Second, time.Millisecond)
	for range 50 { // These callers arrive during the first round and must not get its result.
		wg.Go(func() {
			i, err := b.Do(t.Context())
			require.NoError(t, err)
			require.Equal(t, uint64(2), i)
		})
	}
	require.Eventually(t, func() bool {
		b.mu.Lock()
		defer b.mu.Unlock()
		return b.next != nil && b.next.waiters == 50
	}, 5*time.Second, time.Millisecond)
	close(gate)
	wg.Wait()
	require.Equal(t, uint64(1), first)
	require.Equal(t, int64(2), calls.Load())
	b.Wait()
	_, err := b.Do(t.Context())
	require.ErrorIs(t, err, ErrClosed)
}

func TestSmallEntriesOvertakeABacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit, large = 1 << 20, 64 << 10
		f := NewInflight(limit, prometheus.NewGauge(prometheus.GaugeOpts{}))
		var backlog sync.WaitGroup
		for range 5 * limit / large {
			backlog.Go(func() {
				if ticket, err := f.Admit(t.Context(), large, false); err == nil {
					time.Sleep(admitTimeout * 2 / 5)
					ticket.Release()
				}
			})
		}
		synctest.Wait()
		start := time.Now()
		small, err := f.Admit(t.Context(), smallBytes, false)
		require.NoError(t, err)
		onBeat, err := f.Admit(t.Context(), large, true)
		require.NoError(t, err)
		require.Zero(t, time.Since(start))
		require.LessOrEqual(t, testutil.ToFloat64(f.bytes), float64(limit))

		small.Release()
		onBeat.Release()
		backlog.Wait()
		_, err = f.Admit(t.Context(), limit, false)
		require.NoError(t, err, "the entries that were rejected must hold no capacity")
	})
}
