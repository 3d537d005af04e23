// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// A late scrape replaces a missed one. It is an ordinary scrape, with its real time and its whole
// timeout. If it runs into the next interval, the next scrape waits for it.

const (
	// lateScrapeSpacing is the least time between the starts of two late scrapes.
	lateScrapeSpacing = 2 * time.Millisecond
	// minScrapeDistance is the least time from a late scrape to the next scheduled one. Closer
	// samples would distort irate, and an island merge could not tell their intervals apart.
	minScrapeDistance = 300 * time.Millisecond
	// catchUpTimeout limits the wait for the last scrapes that the former owner has committed.
	catchUpTimeout = 500 * time.Millisecond
	lookback       = 5 * time.Minute // The default of PromQL.
)

// missedScrape is an interval in which no live node has scraped a target.
type missedScrape struct {
	due          time.Time
	knownWhenDue bool // Whether this node or a peer had discovered the target by then.
	mayBeRunning bool // Whether the target may have a request from a node that has failed.
	hasTurn      bool // Protected by schedule.mu.
}

// lateScrapes holds what the late scrapes of a node share.
type lateScrapes struct {
	turn            chan struct{} // Full while a late scrape is about to start.
	started, failed prometheus.Counter
}

func newLateScrapes(metrics promauto.Factory) lateScrapes {
	return lateScrapes{
		turn: make(chan struct{}, 1),
		started: metrics.NewCounter(prometheus.CounterOpts{
			Name: "deucalion_scrape_make_ups_total",
			Help: "Scrapes that this node started late because no node had scraped the target in that interval.",
		}),
		failed: metrics.NewCounter(prometheus.CounterOpts{
			Name: "deucalion_scrape_make_up_failures_total",
			Help: "Missed scrapes that this node could not start within their interval, or could not commit.",
		}),
	}
}

func (s *schedule) lateScrapeFailed(l *loop, reason string) {
	if s.ctx.Err() != nil {
		return // The next owner takes over.
	}
	s.lateScrapes.failed.Inc()
	if s.peers.logLimiter.Allow("late scrape") {
		s.logger.Info("Could not replace a missed scrape with a late scrape", "job", l.id.job, "reason", reason)
	}
}

// awaitLateScrape returns when the late scrape may start, is not needed, or has missed its interval.
func (s *schedule) awaitLateScrape(t *scheduledTarget, l *loop, m *missedScrape) {
	ctx, cancel := context.WithDeadline(s.ctx, l.latestStart(m.due))
	defer cancel()
	needed := s.needsLateScrape(l, m)
	if needed {
		s.awaitFormerOwner(ctx, l, m)
		s.awaitTurn(ctx, func() {})
		needed = s.needsLateScrape(l, m)
	}
	if needed && ctx.Err() != nil {
		s.lateScrapeFailed(l, "the next scrape was due first")
		needed = false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	m.hasTurn = true
	if !needed && t.missed == m {
		t.done = m.due
	}
}

// latestStart returns the last time for a late scrape in the interval that starts at due.
func (l *loop) latestStart(due time.Time) time.Time {
	return due.Add(l.Interval - min(l.Interval/10, minScrapeDistance))
}

// needsLateScrape is false for a new target and after a long downtime, where Prometheus also waits for the
// next interval.
func (s *schedule) needsLateScrape(l *loop, m *missedScrape) bool {
	if s.records.ScrapedSince(l.slot(m.due)) {
		return false
	}
	// The rules of an island need current samples at once, even if it has just started.
	forRules := s.standing.get().IsIsland && l.Interval <= lookback
	return forRules || m.knownWhenDue || s.records.ScrapedSince(l.slot(m.due.Add(-recentIntervals*l.Interval)))
}

// awaitFormerOwner waits until this node has applied the scrapes of a node that is gone. As far as
// the interval allows, it also waits until the target has probably finished that node's request,
// because some exporters reject a second one.
func (s *schedule) awaitFormerOwner(ctx context.Context, l *loop, m *missedScrape) {
	if !m.mayBeRunning {
		return
	}
	latest := m.due.Add(l.Interval * 4 / 5)
	if !s.standing.get().Independent {
		ctx, cancel := context.WithTimeout(ctx, min(catchUpTimeout, time.Until(latest)))
		index, err := s.cluster.ReadIndex(ctx)
		if err == nil {
			_ = s.records.Wait(ctx, index) // The state machine discards a second scrape.
		}
		cancel()
	}
	took := s.lastDuration(l, time.Now()) * 21 / 20
	timeutil.Sleep(ctx, time.Until(m.due.Add(min(took, l.Interval-took))))
}

// awaitTurn starts late scrapes one by one, and only when the running scrapes leave a CPU free.
// Those of a failed node would otherwise all compete for memory and CPU time. The next one waits
// until awaitMore has returned.
func (s *schedule) awaitTurn(ctx context.Context, awaitMore func()) {
	select {
	case <-ctx.Done():
		return
	case s.lateScrapes.turn <- struct{}{}:
	}
	awaitMore()
	_, task := s.memory.cpus.Begin(ctx, cpu.TaskOptions{})
	task.Yield(ctx)
	task.End()
	time.AfterFunc(lateScrapeSpacing, func() { <-s.lateScrapes.turn })
}
