// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/scrape/ingest"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// slowLog is an appendable whose commits take a fixed time.
type slowLog struct {
	latency   time.Duration
	committed atomic.Int64
}

type slowAppender struct {
	storage.AppenderV2
	log *slowLog
	ctx context.Context
}

func (l *slowLog) AppenderV2(ctx context.Context) storage.AppenderV2 {
	return slowAppender{testnode.DiscardingAppendable{}, l, ctx}
}

func (a slowAppender) Commit() error {
	select {
	case <-time.After(a.log.latency):
		a.log.committed.Add(1)
		return nil
	case <-a.ctx.Done():
		return a.ctx.Err()
	}
}

func nothingStored(ls labels.Labels) (labels.Labels, bool) { return ls, false }

func newTestQueue(usable int64) *commitQueue {
	o := Options{Memory: testnode.MemoryPolicy(usable), StoredLabels: nothingStored, Logger: slog.New(slog.DiscardHandler)}
	return newCommitQueue(o, defaultMaxStall, newScrapeMemory(o), &commitTracker{})
}

// scrapeInto commits a scrape of 5,000 samples with the reference ref, and returns how long that
// blocked the loop.
func scrapeInto(t *testing.T, q *commitQueue, log *slowLog, target uint64, ref storage.SeriesRef) time.Duration {
	start, app := time.Now(), q.begin(t.Context(), log, appender.Params{}, target, 5*time.Second)
	ls := labels.FromStrings("__name__", "x")
	for range 5000 {
		_, err := app.Append(&ingest.Sample{Ref: ref, Labels: ls})
		require.NoError(t, err)
	}
	require.NoError(t, app.commit())
	return time.Since(start)
}

// A full queue blocks the loop instead of exceeding its share of the memory for scrapes.
func TestQueueIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, log := newTestQueue(512<<10), &slowLog{latency: 12 * time.Second}
		defer q.drain()
		policy, queued := q.memory.budget.policy, int64(0)
		for ; scrapeInto(t, q, log, uint64(queued), 1) == time.Second; queued++ {
			require.Less(t, queued, int64(10), "allowance: %d", policy.Allowance(memory.Scrapes))
			require.Positive(t, policy.Used(memory.Scrapes))
			require.LessOrEqual(t, policy.Used(memory.Scrapes), policy.Allowance(memory.Scrapes)/2)
		}
		require.Positive(t, queued)
		require.EqualValues(t, 1, testutil.ToFloat64(q.full))
		require.Equal(t, queued+1, log.committed.Load())
		require.Zero(t, policy.Used(memory.Scrapes))
	})
}

// A new target is not scraped again before its series exist.
func TestNewTargetWaitsForItsCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, log := newTestQueue(1<<30), &slowLog{latency: 8 * time.Second}
		defer q.drain()
		require.Equal(t, log.latency, scrapeInto(t, q, log, 1, 0))
	})
}

// If every commit takes longer than the interval, the commits still run at their full rate.
func TestQueueUnderSustainedLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, log := newTestQueue(1<<30), &slowLog{latency: 8 * time.Second}
		const targets, intervals = 5, 40
		for i := range uint64(targets * intervals) {
			require.Equal(t, time.Second, scrapeInto(t, q, log, i%targets, 1))
		}
		q.drain()
		synctest.Wait()
		require.GreaterOrEqual(t, log.committed.Load(), int64(targets*intervals*5/8))
		require.EqualValues(t, targets*intervals-log.committed.Load(), testutil.ToFloat64(q.dropped))
	})
}

// Scrapes that were queued during a quorum loss expire after it, which is not the node's fault.
func TestFailuresOfQueuedScrapesAreExcused(t *testing.T) {
	var c commitTracker
	now := time.Now()
	failTwice := func() {
		c.record(context.DeadlineExceeded, now, now)
		now = now.Add(commitStallDelay)
		c.record(context.DeadlineExceeded, now, now)
	}
	c.begin(now)
	c.begin(now)
	c.forgetFailures()
	failTwice()
	require.False(t, c.failing(now))

	c.begin(now)
	c.begin(now)
	failTwice()
	require.True(t, c.failing(now))
}

// A scrape that takes its whole interval leaves the wait for the beat to the queue.
func TestCommitDoesNotDelayNextScrape(t *testing.T) {
	runFakeNodes(t, ShardSpread, -1, func(c *fakeNodes) {
		c.targets = 3
		c.respond(blackhole, c.nodes...)
		for _, n := range c.nodes {
			c.locked(func() { n.commitDelay = time.Second })
			n.configure(c.targets, "scrape_timeout: 14500ms,")
		}
		time.Sleep(10 * time.Minute)
		up, _ := c.observe(40 * fakeInterval)
		require.Len(t, up, c.targets)
		for instance, samples := range up {
			require.Len(t, samples, 40, instance)
		}
	})
}

func TestSlowCommitsGetMoreTime(t *testing.T) {
	var c commitTracker
	now := time.Now()
	c.begin(now) // This commit never finishes.
	for latency, limit := range map[time.Duration]time.Duration{0: 4 * time.Second, 2 * time.Second: 6 * time.Second, time.Minute: 8 * time.Second} {
		start := now
		c.begin(start)
		now = now.Add(latency)
		c.record(nil, start, now)
		require.False(t, c.overdue(now.Add(limit-time.Millisecond)), latency)
		require.True(t, c.overdue(now.Add(limit)), latency)
	}
}
