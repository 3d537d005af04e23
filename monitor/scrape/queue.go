// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/logging"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/monitor/appender"
)

const (
	// defaultMaxStall is the default of Options.MaxStall. The state machine remembers scrape slots
	// for as long, so a late scrape cannot duplicate one by another node.
	defaultMaxStall = 15 * time.Second
	// maxQueueBytes limits the queue on a node with plenty of memory.
	maxQueueBytes = 512 << 20
	// queuedScrapeBytes is the memory of a queued scrape without samples, mostly goroutine stacks.
	queuedScrapeBytes = 16 << 10
)

// commitQueue lets targets continue while their commits wait, as during an election. It
// commits the scrapes of each target in order. Safe for concurrent use.
//
// After maxStall, a commit is canceled, which drops the scrape unless island mode stores it. The queue
// holds at most half of the memory for scrapes. If it is full, targets wait, and so skip scrapes.
type commitQueue struct {
	maxStall time.Duration
	memory   *scrapeMemory
	tracker  *commitTracker
	workers  appender.WorkerPool

	logger                 *slog.Logger
	logLimiter             logging.Limiter
	dropped, full, delayed prometheus.Counter

	bytes   atomic.Int64 // The memory of the scrapes that no target waits for.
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

// commit commits tx after the earlier scrapes of its target.
func (q *commitQueue) commit(tx *transaction) <-chan error {
	result, done := make(chan error, 1), make(chan struct{})
	q.mu.Lock()
	previous := q.last[tx.target]
	q.last[tx.target] = done
	q.mu.Unlock()
	q.samples.Add(int64(tx.samples))
	q.workers.Go(func() {
		if previous != nil {
			<-previous // The timeout of the appendable limits this wait.
		}
		err := q.settle(tx)
		q.samples.Add(-int64(tx.samples))
		tx.attempt.endTurnWhenApplied()
		tx.cancel(nil)
		q.mu.Lock()
		defer q.mu.Unlock()
		if q.last[tx.target] == done {
			delete(q.last, tx.target)
		}
		result <- err
	}, done)
	return result
}

// settle commits or discards tx, and reports the outcome to the schedule.
func (q *commitQueue) settle(tx *transaction) (err error) {
	result := protocol.ScrapeStored
	if tx.attempt != nil {
		result = tx.attempt.verdict(tx.ctx)
		defer func() { tx.attempt.scraper.schedule.finish(tx.attempt, result) }()
	}
	switch {
	case result != protocol.ScrapeStored:
		return tx.to.Rollback()
	case tx.ctx.Err() != nil:
		err = tx.to.Commit() // This skips the Raft log, but island mode may store the scrape.
	default:
		tx.started.Store(true)
		start := time.Now()
		q.tracker.begin(start)
		err = tx.to.Commit()
		q.tracker.record(err, start, time.Now())
	}
	if err != nil {
		result = protocol.ScrapeDropped
	}
	return err
}

// detach takes over the wait for a commit's result from its target, unless the queue is full.
func (q *commitQueue) detach(tx *transaction, result <-chan error) bool {
	budget := q.memory.budget
	limit := min(budget.policy.Allowance(memory.Scrapes)/2, maxQueueBytes)
	if q.bytes.Add(tx.bytes) > limit {
		q.bytes.Add(-tx.bytes)
		q.full.Inc()
		if q.logLimiter.Allow("full") {
			q.logger.Warn("Scrape commit queue is full; targets are not scraped until their commits finish", "limit", humanize.IBytes(uint64(limit)))
		}
		return false
	}
	reserved := budget.takeOver(tx.bytes)
	deadline := time.AfterFunc(q.maxStall-tx.wait, func() { q.expire(tx) })
	go func() {
		err := <-result
		deadline.Stop()
		reserved.shrinkTo(0)
		q.bytes.Add(-tx.bytes)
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
func (q *commitQueue) expire(tx *transaction) {
	if !tx.started.Load() || q.tracker.stalled(time.Now(), commitStallDelay) {
		tx.cancel(fmt.Errorf("not committed within %s", q.maxStall))
	}
}

// drain waits for all commits. The scrapes must have stopped.
func (q *commitQueue) drain() { q.workers.Close() }
