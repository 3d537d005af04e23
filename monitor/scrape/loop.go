// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"fmt"
	"hash/fnv"
	"log/slog"
	"net/http"
	"net/url"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/redact"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/scrape/ingest"
)

// loop is a target with the settings of its job. A reload replaces it. cache.mu protects the mutable
// fields.
type loop struct {
	Target *scrape.Target
	loopTiming
	id          targetID
	identity    uint64 // See targetIdentity.
	redactedURL string

	pool     *pool
	job      *config.ScrapeConfig
	client   *client
	settings *ingest.Settings
	logger   *slog.Logger

	cache     *meteredCache // The next loop of the target may get it too.
	request   *http.Request // Nil before the first scrape.
	lastStart time.Time     // Of the last scrape, or zero.
}

type loopTiming struct {
	Interval, Timeout time.Duration
	Offset            time.Duration
}

func (p *pool) newLoop(t *scrape.Target, identity uint64, times loopTiming, cache *meteredCache) *loop {
	t.SetMetadataStore(cache)
	return &loop{
		Target: t, loopTiming: times,
		id: targetID{p.job.JobName, targetHash(t)}, identity: identity, redactedURL: redact.URLs(t.URL().Redacted()),
		pool: p, job: p.job, client: p.clientFor(t), cache: cache,
		settings: ingest.NewSettings(p.job, t, p.all.features.Features), logger: p.logger.With("target", t),
	}
}

// targetHash returns the nonzero ID of a target in scrape slots. It is unique only within a job,
// see targetID. The ID must be the same on nodes of all versions.
func targetHash(t *scrape.Target) uint64 {
	h := xxhash.New()
	write := func(s string) { _, _ = h.WriteString(s + "\xff") } // Cannot fail.
	write(t.URL().String())
	t.LabelsRange(func(l labels.Label) { write(l.Name); write(l.Value) })
	return h.Sum64() | 1
}

// targetIdentity identifies a target within a job. Unlike targetHash, it includes the internal labels,
// such as the interval.
func targetIdentity(ls labels.Labels, u *url.URL) uint64 {
	return fnvHash(fmt.Sprintf("%016d%s", ls.Hash(), u))
}

// Offset returns the time from a multiple of interval in Unix time until a target is scraped. ls holds
// its labels after relabeling. The result is that of a Prometheus with the hostname "deucalion". It
// must be the same on nodes of all versions, so that a target that moves keeps its schedule.
func Offset(ls labels.Labels, u *url.URL, interval time.Duration, externalLabels labels.Labels) time.Duration {
	seed := fnvHash("deucalion" + externalLabels.String())
	return time.Duration((targetIdentity(ls, u) ^ seed) % uint64(interval))
}

func fnvHash(s string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(s)) // Cannot fail.
	return h.Sum64()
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
	if next != nil && next.cache == l.cache {
		return
	}
	l.cache.mu.Lock()
	defer l.cache.mu.Unlock()
	l.cache.release()
	continued := next != nil && next.Target == l.Target
	isPresent := func() bool { return s.inventory.Load().targets[l.id].present() }
	hasNoSeries := l.lastStart.IsZero() && l.cache.Lines() == 0
	hasOnlyMoved := !continued && isPresent() && s.leaderEndsTargets()
	if hasNoSeries || hasOnlyMoved {
		return // The cache can be freed at once.
	}
	s.running.Go(func() {
		timeutil.Sleep(l.pool.ctx, time.Until(l.due(time.Now()).Add(l.Interval)))
		missed := time.Now()
		// If the target returns in this time, its new samples protect the series from the markers.
		timeutil.Sleep(l.pool.ctx, l.Interval+l.Interval/10)
		// The markers are needed only without a leader that writes them (ended.go), and if the target is
		// gone, or a reload has passed it to a new loop.
		hasEnded := continued || !isPresent()
		if hasEnded && !s.leaderEndsTargets() && l.pool.ctx.Err() == nil {
			s.endSeries(l, missed)
		}
	})
}

// endSeries commits stale markers for all series of a retired loop.
func (s *Scraper) endSeries(l *loop, at time.Time) {
	l.cache.mu.Lock()
	defer l.cache.mu.Unlock()
	tx := s.begin(l, appender.Params{}, s.clockShift(at))
	err := l.cache.MarkStale(tx, at)
	if err == nil {
		err = l.cache.MarkReportStale(tx, at, l.settings)
	}
	if err := tx.end(err); err != nil {
		l.logger.Warn("Stale commit failed", "err", err)
	}
}
