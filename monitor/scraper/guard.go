// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"time"

	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/cluster/suspects"
	"github.com/deucaliondb/deucalion/internal/prompatch"
)

// Guard protects the node from the targets that s scrapes: a panic fails only the scrape that
// caused it, large responses are subject to memory limits, and quarantined targets are not
// requested.
//
// Guard wraps the global OpenTelemetry tracer provider, which still receives all spans. Call it
// before the first scrape, and again whenever another provider has been set.
func (s *Scraper) Guard() {
	s.guarded.Store(true)
	prompatch.InstallScrapeHook()
}

// observe attaches an attempt to the running scrape of t, if Guard has been called.
func (s *Scraper) observe(t *scrape.Target) {
	if s.guarded.Load() {
		prompatch.ObserveScrape(t, &attempt{
			scraper: s, target: t, lastScrape: t.LastScrape(), lastErr: t.LastError(), start: time.Now(),
			limitErr: s.targetLimit.check(t),
		})
	}
}

// attempt is a single scrape of a target. It implements prompatch.ScrapeObserver.
type attempt struct {
	scraper    *Scraper
	target     *scrape.Target
	lastScrape time.Time // Time of the previous scrape by this node, or zero.
	lastErr    error     // Error of the previous scrape.
	start      time.Time
	limitErr   error // Set if the job exceeds its target_limit.

	mayBeLarge bool   // Whether the response is subject to the memory limiter.
	hasPermit  bool   // Whether the scrape holds one of the memory limiter's permits.
	done       func() // Ends the tracking for crash-loop protection. May be nil.
}

// BeforeRequest registers the scrape with the memory limiter and with crash-loop protection. If the
// target is quarantined or its job exceeds target_limit, it returns a canceled context, so that the
// request fails with the reason.
func (a *attempt) BeforeRequest(ctx context.Context) context.Context {
	if a.limitErr != nil {
		return canceledContext(ctx, a.limitErr)
	}
	ctx = a.scraper.limiter.register(ctx, a)
	var err error
	if a.done, err = a.scraper.suspects.Begin(ctx, suspects.Scrape, a.target.URL().Redacted()); err != nil {
		return canceledContext(ctx, err)
	}
	return ctx
}

func canceledContext(ctx context.Context, cause error) context.Context {
	ctx, cancel := context.WithCancelCause(ctx)
	cancel(cause)
	return ctx
}

func (a *attempt) BeforeRead() { a.scraper.limiter.acquire(a) }

func (a *attempt) BeforeParse() { a.scraper.limiter.finishReading(a) }

func (a *attempt) AfterParse(bodyBytes int64) { a.scraper.limiter.recordSize(a, bodyBytes) }

// BeforeCommit ends the tracking for crash-loop protection, because the response can no longer
// crash this node. Commits are slow while nodes are crashing, so a scrape that is only waiting for
// the Raft log would be blamed wrongly.
func (a *attempt) BeforeCommit() {
	a.stopTracking()
	if a.limitErr != nil { // Remove the prefix that the HTTP client has added to the error.
		a.target.Report(a.target.LastScrape(), a.target.LastScrapeDuration(), a.limitErr)
	}
}

func (a *attempt) Panicked(reason any, stack []byte) { a.scraper.handlePanic(a, reason, stack) }

func (a *attempt) Done() {
	a.scraper.limiter.finishReading(a) // In case the scrape did not get as far as parsing.
	a.scraper.limiter.release(a)
	a.stopTracking()
}

func (a *attempt) stopTracking() {
	if a.done != nil {
		a.done()
		a.done = nil
	}
}
