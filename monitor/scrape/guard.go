// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"

	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/cluster/quarantine"
	"github.com/deucaliondb/deucalion/internal/prompatch"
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

// observe attaches a scrapeGuard to a scrape that is about to start, if Guard has been called.
func (s *Scraper) observe(a *attempt) {
	if t := a.loop.Target; s.guarded.Load() {
		a.guard = &scrapeGuard{
			attempt: a, scraper: s, target: t, loop: a.loop.metered, lastErr: t.LastError(), limitErr: s.targetLimit.check(t),
		}
		a.loop.Observe(a.guard)
	}
}

// scrapeGuard protects the node from one scrape. It implements prompatch.ScrapeObserver.
type scrapeGuard struct {
	attempt  *attempt
	scraper  *Scraper
	target   *scrape.Target
	loop     *meteredLoop // May be nil.
	lastErr  error        // Error of the previous scrape.
	limitErr error        // Set if the job exceeds its target_limit.

	done func() // Ends the tracking for crash-loop protection. May be nil.
}

// BeforeRequest starts to meter the scrape. If the target is quarantined or its job exceeds
// target_limit, it returns a canceled context, so that the request fails with the reason.
func (a *scrapeGuard) BeforeRequest(ctx context.Context) context.Context {
	if a.limitErr != nil {
		return canceledContext(ctx, a.limitErr)
	}
	var err error
	if a.loop == nil { // Only a metered loop sees the response arrive.
		err = a.startTracking()
	} else {
		a.loop.startScrape(a)
		err = a.scraper.suspects.Check(quarantine.Scrape, a.attempt.loop.redactedURL)
	}
	if err != nil {
		return canceledContext(ctx, err)
	}
	return ctx
}

// startTracking registers the scrape with crash-loop protection, unless it is registered already.
// That waits until the response is complete or large. A slow target has a request open most of the
// time, so it would otherwise be blamed for any two crashes.
func (a *scrapeGuard) startTracking() (err error) {
	if a.done == nil {
		// The scrape's timeout may be about to expire, and Begin has its own.
		a.done, err = a.scraper.suspects.Begin(a.scraper.ctx, quarantine.Scrape, a.attempt.loop.redactedURL)
	}
	return err
}

func canceledContext(ctx context.Context, cause error) context.Context {
	ctx, cancel := context.WithCancelCause(ctx)
	cancel(cause)
	return ctx
}

// AfterParse exempts the report metrics from the memory limits, so that up is always stored.
func (a *scrapeGuard) AfterParse() {
	if a.loop != nil {
		a.loop.finishParsing()
	}
}

// BeforeCommit ends the tracking for crash-loop protection, because the response can no longer
// crash this node. Commits are slow while nodes are crashing, so a scrape that is only waiting for
// the Raft log would be blamed wrongly.
func (a *scrapeGuard) BeforeCommit() {
	a.stopTracking()
	if a.limitErr != nil { // Remove the prefix that the HTTP client has added to the error.
		a.target.Report(a.target.LastScrape(), a.target.LastScrapeDuration(), a.limitErr)
	}
}

func (a *scrapeGuard) Panicked(reason any, stack []byte) { a.scraper.handlePanic(a, reason, stack) }

func (a *scrapeGuard) Done() {
	if a.loop != nil {
		a.loop.finishScrape()
	}
	a.stopTracking()
}

func (a *scrapeGuard) stopTracking() {
	if a.done != nil {
		a.done()
		a.done = nil
	}
}
