// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/scrape"
	"github.com/stretchr/testify/require"
)

func newTestLimiter() *memoryLimiter {
	return &memoryLimiter{
		logger: slog.New(slog.DiscardHandler), aborted: prometheus.NewCounter(prometheus.CounterOpts{}), permits: make(chan struct{}, maxLargeScrapes),
		reading: map[*attempt]context.CancelCauseFunc{}, large: map[*scrape.Target]bool{},
	}
}

// When memory is low, the oldest reads are aborted. A target whose last response was small is never
// aborted.
func TestOldestReadsAreAborted(t *testing.T) {
	p, began := newTestLimiter(), time.Now()
	enter := func(a *attempt) context.Context {
		a.target, a.start = &scrape.Target{}, began
		began = began.Add(time.Second)
		return p.register(t.Context(), a)
	}
	small := enter(&attempt{lastScrape: began})
	failed := enter(&attempt{lastScrape: began, lastErr: errors.New("previous scrape failed")})
	first, second := enter(&attempt{}), enter(&attempt{})
	p.abortOldest()
	require.NoError(t, small.Err())
	require.ErrorIs(t, context.Cause(failed), errLowMemory)
	require.ErrorIs(t, context.Cause(first), errLowMemory)
	require.NoError(t, second.Err())
}

// Only a few potentially large responses are read at a time. They delay each other by at most
// permitTimeout, and never delay small responses.
func TestLargeResponsesWaitForPermits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestLimiter()
		await := func(a *attempt) time.Duration {
			began := time.Now()
			p.register(t.Context(), a)
			p.acquire(a)
			return time.Since(began)
		}
		first := &attempt{target: &scrape.Target{}}
		require.Zero(t, await(first))
		for range maxLargeScrapes - 1 {
			require.Zero(t, await(&attempt{}))
		}
		require.Equal(t, permitTimeout, await(&attempt{}))
		require.Zero(t, await(&attempt{lastScrape: time.Now()}))
		p.recordSize(first, 1000)
		require.Zero(t, await(&attempt{}))
		p.release(first)

		p.recordSize(first, largeResponseBytes+1)
		require.Equal(t, permitTimeout, await(&attempt{target: first.target, lastScrape: time.Now()}), "a target whose last response was large must wait")
	})
}
