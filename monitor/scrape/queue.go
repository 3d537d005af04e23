// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/logging"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/monitor/appender"
)

const (
	// defaultMaxStall is the default of Options.MaxStall. The state machine remembers scrape slots
	// for as long, so a late scrape cannot duplicate one by another node.
	defaultMaxStall = 15 * time.Second
	// maxCommitWait is how long a scrape loop waits for a commit before it leaves it to the queue. It
	// includes the wait for the beat. A loop with a short interval waits for a fifth of that interval.
	maxCommitWait = 2 * time.Second
	// minCommitWait lets even a loop in a hurry report a commit that fails at once.
	minCommitWait = 10 * time.Millisecond
	// maxQueueBytes limits the queue on a node with plenty of memory.
	maxQueueBytes = 512 << 20
	// queuedScrapeBytes is the memory of a queued scrape without samples, mostly goroutine stacks.
	queuedScrapeBytes = 16 << 10
	// A large scrape estimates its new series from every lookupStride-th sample, to save CPU time.
	lookupStride = 11
)

// commitQueue lets scrape loops continue while their commits wait, as during an election. It
// commits the scrapes of each target in order. Safe for concurrent use.
//
// After maxStall, a commit is canceled, which drops the scrape unless island mode stores it. The queue
// holds at most half of the memory for scrapes. If it is full, loops wait, and so skip scrapes.
type commitQueue struct {
	maxStall time.Duration
	memory   *scrapeMemory
	tracker  *commitTracker
	workers  appender.WorkerPool

	logger                 *slog.Logger
	logLimiter             logging.Limiter
	dropped, full, delayed prometheus.Counter

	bytes   atomic.Int64 // The memory of the scrapes that no loop waits for.
	samples atomic.Int64 // The samples of all scrapes that wait for their commit.

	mu   sync.Mutex               // Protects last.
	last map[uint64]chan struct{} // By targetID.key: closed when its latest commit has finished.
}

func newCommitQueue(o Options, maxStall time.Duration, m *scrapeMemory, tracker *commitTracker) *commitQueue {
	metrics := promauto.With(o.Registerer)
	q := &commitQueue{
		maxStall: maxStall, memory: m, tracker: tracker, logger: o.Logger, last: map[uint64]chan struct{}{},
		dropped: metrics.NewCounter(prometheus.CounterOpts{
			Name: "deucalion_scrape_queue_dropped_total",
			Help: "Scrapes that waited in the commit queue and could not be committed.",
		}),
		delayed: metrics.NewCounter(prometheus.CounterOpts{
			Name: "deucalion_scrape_delayed_total",
			Help: "Scrapes that this node delayed or skipped because it was short of CPU time and earlier scrapes were not stored yet.",
		}),
		full: metrics.NewCounter(prometheus.CounterOpts{
			Name: "deucalion_scrape_queue_full_total",
			Help: "Scrapes that delayed the next scrape of their target because the commit queue was full.",
		}),
	}
	metrics.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_scrape_queue_bytes",
		Help: "Memory of the scrapes that wait in the commit queue, for example during an election.",
	}, func() float64 { return float64(q.bytes.Load()) })
	return q
}

// appender returns the appender for one scrape of a target, which is scraped at the given interval.
func (q *commitQueue) appender(ctx context.Context, to storage.AppendableV2, target uint64, interval time.Duration) *queuedAppender {
	ctx, cancel := context.WithCancelCause(ctx)
	return &queuedAppender{
		AppenderV2: to.AppenderV2(ctx), queue: q, ctx: ctx, cancel: cancel, target: target,
		wait: min(interval/5, maxCommitWait), bytes: queuedScrapeBytes,
	}
}

// commit commits a after the earlier scrapes of its target.
func (q *commitQueue) commit(a *queuedAppender) <-chan error {
	result, done := make(chan error, 1), make(chan struct{})
	q.mu.Lock()
	previous := q.last[a.target]
	q.last[a.target] = done
	q.mu.Unlock()
	q.samples.Add(int64(a.samples))
	q.workers.Go(func() {
		if previous != nil {
			<-previous // The timeout of the appendable limits this wait.
		}
		err := q.settle(a)
		q.samples.Add(-int64(a.samples))
		a.attempt.endTurnWhenApplied()
		a.cancel(nil)
		q.mu.Lock()
		defer q.mu.Unlock()
		if q.last[a.target] == done {
			delete(q.last, a.target)
		}
		result <- err
	}, done)
	return result
}

// settle commits or discards a, and reports the outcome to the schedule.
func (q *commitQueue) settle(a *queuedAppender) (err error) {
	result := protocol.ScrapeStored
	if a.attempt != nil {
		result = a.attempt.verdict(a.ctx)
		defer func() { a.attempt.scraper.schedule.finish(a.attempt, result) }()
	}
	switch {
	case result != protocol.ScrapeStored:
		return a.AppenderV2.Rollback()
	case a.ctx.Err() != nil:
		err = a.AppenderV2.Commit() // This skips the Raft log, but island mode may store the scrape.
	default:
		a.started.Store(true)
		start := time.Now()
		q.tracker.begin(start)
		err = a.AppenderV2.Commit()
		q.tracker.record(err, start, time.Now())
	}
	if err != nil {
		result = protocol.ScrapeDropped
	}
	return err
}

// detach takes over the wait for a commit's result from the loop, unless the queue is full.
func (q *commitQueue) detach(a *queuedAppender, result <-chan error) bool {
	budget := q.memory.budget
	limit := min(budget.policy.Allowance(memory.Scrapes)/2, maxQueueBytes)
	if q.bytes.Add(a.bytes) > limit {
		q.bytes.Add(-a.bytes)
		q.full.Inc()
		if q.logLimiter.Allow("full") {
			q.logger.Warn("Scrape commit queue is full; targets are not scraped until their commits finish", "limit", humanize.IBytes(uint64(limit)))
		}
		return false
	}
	reserved := budget.takeOver(a.bytes)
	deadline := time.AfterFunc(q.maxStall-a.wait, func() { q.expire(a) })
	go func() {
		err := <-result
		deadline.Stop()
		reserved.shrinkTo(0)
		q.bytes.Add(-a.bytes)
		if err == nil {
			return
		}
		q.dropped.Inc()
		if q.logLimiter.Allow("dropped") {
			q.logger.Warn("Dropped a scrape that could not be committed; check that the cluster has a leader", "err", err)
		}
	}()
	return true
}

// expire cancels a scrape that has waited for maxStall. A running commit continues as long as others
// succeed. Otherwise a slow cluster would start every commit of a target too late to finish it.
func (q *commitQueue) expire(a *queuedAppender) {
	if !a.started.Load() || q.tracker.stalled(time.Now(), commitStallDelay) {
		a.cancel(fmt.Errorf("not committed within %s", q.maxStall))
	}
}

// drain waits for all commits. The scrape loops must have stopped.
func (q *commitQueue) drain() { q.workers.Close() }

// queuedAppender is the appender of one scrape. It charges the samples to the scrape, and commits
// through a commitQueue.
type queuedAppender struct {
	storage.AppenderV2
	queue   *commitQueue
	attempt *attempt        // Nil for the final stale markers.
	loop    *meteredLoop    // May be nil.
	ctx     context.Context // The context of the embedded appender.
	cancel  context.CancelCauseFunc
	target  uint64
	wait    time.Duration // See maxCommitWait.

	bytes              int64
	samples, newSeries int
	started            atomic.Bool // Whether the commit has started.
	lastErr            error       // The result of the last Append.
	// parsed is set if the report counts any samples. The parser has then returned, which saves the
	// search of the stack for a panic.
	parsed bool
}

// Append implements storage.AppenderV2.
func (a *queuedAppender) Append(ref storage.SeriesRef, ls labels.Labels, st, t int64, v float64,
	h *histogram.Histogram, fh *histogram.FloatHistogram, o storage.AppendV2Options,
) (storage.SeriesRef, error) {
	a.samples++
	if o.MetricFamilyName == "scrape_samples_scraped\xff" {
		a.parsed = v > 0
	}
	if o.MetricFamilyName == "scrape_duration_seconds\xff" && a.attempt != nil && !value.IsStaleNaN(v) {
		v -= a.attempt.turn.waited.Seconds()
	}
	bytes := appendBytes(ref, ls, h, fh, o)
	a.bytes += bytes
	if a.loop.isParsing() {
		if a.lastErr = a.admit(ref, ls, bytes); a.lastErr != nil {
			return ref, a.lastErr
		}
	}
	weight := 1
	if a.samples > lookupStride*lookupStride {
		weight = lookupStride
	}
	if ref == 0 && a.samples%weight == 0 {
		if _, stored := a.queue.memory.caches.stored(ls); !stored {
			a.newSeries += weight
		}
	}
	ref, a.lastErr = a.AppenderV2.Append(ref, ls, st, t, v, h, fh, o)
	return ref, a.lastErr
}

// admit waits for the turn and the memory that a sample of the response needs.
func (a *queuedAppender) admit(ref storage.SeriesRef, ls labels.Labels, bytes int64) error {
	if err := a.attempt.admit(ls, ref != 0); err != nil {
		return err
	}
	return a.loop.charge(bytes)
}

// Commit returns the result of the commit, or nil if the scrape has been queued.
func (a *queuedAppender) Commit() error {
	if !a.parsed && appender.Panicking() {
		return a.Rollback()
	}
	if a.attempt != nil {
		a.attempt.conclude()
		a.wait = min(a.wait, a.spareTime())
	}
	if a.attempt != nil && a.newSeries == 0 && !a.attempt.turn.hasUnstored {
		a.attempt.endTurn() // As after a move. The commit is cheap, and may wait for the beat.
	}
	result := a.queue.commit(a)
	// The loop of a new target waits. Its next scrape would send the same labels again, and they would
	// count twice toward the series limit.
	if a.newSeries > a.samples/2 {
		return <-result
	}
	select {
	case err := <-result:
		return err
	case <-time.After(a.wait):
	}
	if a.queue.detach(a, result) {
		return nil
	}
	return <-result
}

// spareTime returns how long the loop of a scrape can wait without delaying its next scrape, or
// keeping the memory of a large response whose samples were mostly dropped.
func (a *queuedAppender) spareTime() time.Duration {
	const maxResponseFactor = 8
	if int64(len(a.loop.response())) > maxResponseFactor*a.bytes {
		return minCommitWait
	}
	next := a.attempt.due.Add(a.attempt.loop.Interval)
	return max(time.Until(next), minCommitWait)
}

// Rollback implements storage.AppenderV2.
func (a *queuedAppender) Rollback() error {
	defer a.cancel(nil)
	if a.loop.isParsing() {
		a.loop.rollBack(a.lastErr)
	}
	a.attempt.endTurn()
	return a.AppenderV2.Rollback()
}
