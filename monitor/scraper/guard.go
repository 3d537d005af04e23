// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"time"

	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/cluster/suspects"
	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/internal/util/redact"
)

// Guard protects the node from the targets that s scrapes: a panic fails only the scrape that
// caused it, scrapes are subject to the memory policy, and quarantined targets are not
// requested.
//
// Guard wraps the global OpenTelemetry tracer provider, which still receives all spans. Call it
// before the first scrape, and again whenever another provider has been set.
func (s *Scraper) Guard() {
	s.guarded.Store(true)
	prompatch.InstallScrapeHook()
}

// observe attaches an attempt to the running scrape of t, if Guard has been called. ctx is the
// context of the scrape's appender. It returns the scrape's loop, or nil if that is not metered.
func (s *Scraper) observe(ctx context.Context, t *scrape.Target) *meteredLoop {
	if !s.guarded.Load() {
		return nil
	}
	loop := s.memory.loopOf(ctx, t)
	if loop != nil && loop.scrapeLoop.Finished() {
		return loop // The appender is for the final stale markers.
	}
	prompatch.ObserveScrape(t, &attempt{
		scraper: s, target: t, loop: loop, lastErr: t.LastError(), start: time.Now(),
		limitErr: s.targetLimit.check(t),
	})
	return loop
}

// attempt is a single scrape of a target. It implements prompatch.ScrapeObserver.
type attempt struct {
	scraper  *Scraper
	target   *scrape.Target
	loop     *meteredLoop // May be nil.
	lastErr  error        // Error of the previous scrape.
	start    time.Time
	limitErr error // Set if the job exceeds its target_limit.

	done func() // Ends the tracking for crash-loop protection. May be nil.
}

// BeforeRequest starts to meter the scrape, and registers it with crash-loop protection. If the
// target is quarantined or its job exceeds target_limit, it returns a canceled context, so that the
// request fails with the reason.
func (a *attempt) BeforeRequest(ctx context.Context) context.Context {
	if a.limitErr != nil {
		return canceledContext(ctx, a.limitErr)
	}
	if a.loop != nil {
		a.loop.startScrape()
	}
	var err error
	if a.done, err = a.scraper.suspects.Begin(ctx, suspects.Scrape, redact.URLs(a.target.URL().Redacted())); err != nil {
		return canceledContext(ctx, err)
	}
	return ctx
}

func canceledContext(ctx context.Context, cause error) context.Context {
	ctx, cancel := context.WithCancelCause(ctx)
	cancel(cause)
	return ctx
}

// AfterParse exempts the report metrics from the memory limits, so that up is always stored.
func (a *attempt) AfterParse() {
	if a.loop != nil {
		a.loop.finishParsing()
	}
}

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
	if a.loop != nil {
		a.loop.finishScrape()
	}
	a.stopTracking()
}

func (a *attempt) stopTracking() {
	if a.done != nil {
		a.done()
		a.done = nil
	}
}
