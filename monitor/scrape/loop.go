// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"net/http"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/internal/redact"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// loop is a scrape loop of Prometheus. A reload replaces it. Only the goroutine of its target may use
// the mutable fields.
type loop struct {
	*prompatch.ScrapeLoop
	id              targetID
	redactedURL     string
	trackTimestamps atomic.Bool // The job's track_timestamps_staleness.

	running   *attempt     // Nil between scrapes.
	metered   *meteredLoop // Nil before the first scrape, and without Guard.
	continued bool         // Whether another loop has taken over its scrape.Target.
}

// loopKey is the key of the *loop in the context of its appenders.
type loopKey struct{}

func newLoop(idle prompatch.IdleLoop) (l *loop, err error) {
	l = &loop{id: targetID{idle.Job, targetHash(idle.Target)}, redactedURL: redact.URLs(idle.Target.URL().Redacted())}
	l.ScrapeLoop, err = idle.Control(loopKey{}, l)
	if err != nil {
		return nil, err
	}
	// The scraper's dialer also replaces the one that Prometheus has for each Unix socket.
	unixSocket := l.Target.GetValue(scrape.UnixSocketLabel)
	l.WrapTransport(func(next http.RoundTripper) http.RoundTripper { return transport.TrackRequests(next, unixSocket) })
	return l, nil
}

// due returns the start of the interval that contains t.
func (l *loop) due(t time.Time) time.Time {
	elapsed := (time.Duration(t.UnixNano()) - l.Offset + l.Interval) % l.Interval
	return t.Add(-elapsed).Round(0)
}

// isSameInterval compares two results of due. They need not be equal, because nodes with different
// external labels have different offsets.
func (l *loop) isSameInterval(a, b time.Time) bool { return a.Sub(b).Abs() < l.Interval/2 }

// slot returns the slot of a scrape at the given time.
func (l *loop) slot(at time.Time) entry.ScrapeSlot {
	return entry.ScrapeSlot{Target: l.id.hash, Job: l.id.job, At: at.UnixMilli(), Every: l.Interval.Milliseconds()}
}

// retire releases a loop that has been removed, or replaced with next.
func (s *Scraper) retire(l, next *loop) {
	s.memory.forget(l.metered)
	l.continued = next != nil && next.Target == l.Target
	if l.continued && l.metered != nil {
		next.metered = s.memory.meter(next.ScrapeLoop)
	}
	if !l.continued && s.inventory.Load().targets[l.id].present() && s.leaderEndsTargets() {
		return // The target has only moved, so its cache can be freed at once.
	}
	s.running.Go(func() {
		timeutil.Sleep(l.Pool, time.Until(l.due(time.Now()).Add(l.Interval)))
		l.End()
	})
}

// endsOwnSeries reports whether the final stale markers of a retired loop are stored. They are needed
// only without a leader that writes them, and if the target is gone or a reload has passed it to a new
// loop, whose samples protect the series that continue. See ended.go.
func (s *Scraper) endsOwnSeries(l *loop) bool {
	return !s.leaderEndsTargets() && (l.continued || !s.inventory.Load().targets[l.id].present())
}
