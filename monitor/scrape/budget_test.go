// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

const testScrapeTimeout = 10 * time.Second

// withBudget runs test with a budget, the most that one scrape can get, and a function that starts a
// scrape of the given size.
func withBudget(t *testing.T, test func(b *scrapeBudget, most int64, start func(int64) *reservation)) {
	synctest.Test(t, func(t *testing.T) {
		b := newScrapeBudget(testnode.MemoryPolicy(100 << 20))
		test(b, b.maxScrapeBytes(), func(size int64) *reservation {
			r := &reservation{budget: b, deadline: time.Now().Add(testScrapeTimeout)}
			require.NoError(t, r.growTo(size))
			return r
		})
	})
}

// useIdleShares lets the other consumers use their guaranteed shares, so that none can be borrowed.
func useIdleShares(b *scrapeBudget) {
	b.demand.Store(b.policy.Limit()) // Reduces their allowances to those shares.
	defer b.demand.Store(0)
	for _, c := range []memory.Consumer{memory.Samples, memory.Requests, memory.Queries} {
		share := b.policy.Allowance(c)
		b.policy.Track(c, func() int64 { return share })
	}
}

// While a large scrape holds all that it can, small ones do not wait, and the next large one does.
func TestLargeScrapesTakeTurns(t *testing.T) {
	withBudget(t, func(_ *scrapeBudget, most int64, start func(int64) *reservation) {
		began := time.Now()
		first := start(most)
		require.NoError(t, first.setReading(func() { t.Error("aborted a scrape of similar size") }))
		for range 20 {
			start(200 << 10)
		}
		require.ErrorIs(t, first.growTo(most+1), errLowMemory)
		require.Zero(t, time.Since(began))

		time.AfterFunc(3*time.Second, func() { first.shrinkTo(0) })
		start(most * 2 / 3)
		require.Equal(t, 3*time.Second, time.Since(began))
	})
}

// A large response that arrives slowly cannot starve other targets.
func TestSlowLargeScrapeIsAborted(t *testing.T) {
	withBudget(t, func(b *scrapeBudget, most int64, start func(int64) *reservation) {
		useIdleShares(b)
		began, slow := time.Now(), start(most)
		ctx, cancel := context.WithCancel(context.Background())
		require.NoError(t, slow.setReading(cancel))
		context.AfterFunc(ctx, func() { slow.shrinkTo(0) })
		start(most / 4)
		require.Equal(t, largeScrapePatience, time.Since(began))
		require.ErrorContains(t, slow.setReading(nil), "aborted")
	})
}

// No scrape is aborted for memory that a slow commit is about to free.
func TestScrapeWaitsForSlowCommit(t *testing.T) {
	withBudget(t, func(b *scrapeBudget, most int64, start func(int64) *reservation) {
		useIdleShares(b)
		began, committing, reading := time.Now(), start(most/2), start(most/2)
		require.NoError(t, reading.setReading(func() { t.Error("aborted a scrape") }))
		time.AfterFunc(3*time.Second, func() { committing.shrinkTo(0) })
		start(most / 5)
		require.Equal(t, 3*time.Second, time.Since(began))
	})
}

// If all scrapes wait for each other, one of them borrows idle memory. If there is none, only the
// largest fails.
func TestDeadlockOfScrapes(t *testing.T) {
	for _, idle := range []bool{true, false} {
		withBudget(t, func(b *scrapeBudget, most int64, start func(int64) *reservation) {
			want := []int{0, 0, 0}
			if !idle {
				want[1] = 1
				useIdleShares(b)
			}
			began, failed := time.Now(), make(chan int, 3)
			for i, r := range []*reservation{start(most * 3 / 10), start(most * 4 / 10), start(most * 3 / 10)} {
				go func() {
					defer r.shrinkTo(0)
					if r.growTo(r.held+most*3/10) == nil {
						i = 0
					}
					failed <- i
				}()
			}
			require.ElementsMatch(t, want, []int{<-failed, <-failed, <-failed})
			require.Less(t, time.Since(began), 2*largeScrapePatience)
			synctest.Wait()
			require.Zero(t, b.used.Load())
			require.Nil(t, b.borrower)
		})
	}
}

// Borrowed memory does not make room for further large scrapes.
func TestBorrowingIsBounded(t *testing.T) {
	withBudget(t, func(b *scrapeBudget, most int64, start func(int64) *reservation) {
		start(most / 4)
		start(most * 9 / 10)
		require.NotNil(t, b.borrower)
		require.ErrorIs(t, start(0).growTo(most/2), errLowMemory)
		require.LessOrEqual(t, b.used.Load(), b.policy.BurstAllowance(memory.Scrapes))
	})
}

// A scrape whose timeout is near reads its response, although its samples do not fit yet.
func TestLateScrapeDoesWithoutPrediction(t *testing.T) {
	withBudget(t, func(_ *scrapeBudget, most int64, start func(int64) *reservation) {
		start(most * 8 / 10)
		began, r := time.Now(), start(0)
		require.NoError(t, r.growToward(most/10, most*8/10))
		require.Equal(t, testScrapeTimeout/2, time.Since(began))
		require.Equal(t, most/10, r.held)
	})
}

// A scrape waits for other consumers, but not beyond its timeout.
func TestScrapeWaitsForQueries(t *testing.T) {
	withBudget(t, func(b *scrapeBudget, most int64, start func(int64) *reservation) {
		var queries atomic.Int64
		b.policy.Track(memory.Queries, queries.Load)
		queries.Store(most)
		began := time.Now()
		err := start(1000).growTo(most / 2)
		require.ErrorIs(t, err, errLowMemory)
		require.False(t, mayDependOnNode(err))
		require.Equal(t, testScrapeTimeout, time.Since(began))

		time.AfterFunc(time.Second, func() { queries.Store(0) })
		start(most / 2)
	})
}

// Unflushed samples do not lock out a large target. The scrape does without its prediction, and asks
// for a flush if it really needs more.
func TestScrapeBesideUnflushedSamples(t *testing.T) {
	withBudget(t, func(b *scrapeBudget, most int64, start func(int64) *reservation) {
		var samples atomic.Int64
		b.policy.Track(memory.Samples, samples.Load)
		samples.Store(b.policy.Allowance(memory.Samples))
		began, r := time.Now(), start(0)
		require.NoError(t, r.growToward(most/2, 2*most))
		require.Zero(t, time.Since(began))

		time.AfterFunc(time.Second+time.Millisecond, func() { samples.Store(b.policy.Allowance(memory.Samples)) })
		require.NoError(t, r.growTo(most-most/50))
		r.shrinkTo(0)
		require.Zero(t, b.policy.Used(memory.Scrapes))
	})
}
