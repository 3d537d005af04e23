// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/monitor/appender"
)

// scrapeAppendable tags each scrape with its scrape slot, commits it through the queue, and lets
// Stop abort pending commits. The context of a scrape pool cannot do that, because it is canceled
// only after all appends have finished.
type scrapeAppendable struct {
	storage.AppendableV2
	observe   func(context.Context, *scrape.Target) *meteredLoop // Called at the start of each scrape.
	queue     *commitQueue
	clock     trustedClock
	inventory *atomic.Pointer[inventory]
	// leaderEnds reports whether a leader writes the final stale markers.
	leaderEnds func() bool
	ctx        context.Context
	runID      uint64 // A random ID that differs between nodes and between restarts.
	// synthesizesST is whether scrape loops synthesize start timestamps.
	synthesizesST bool
}

func (a scrapeAppendable) AppenderV2(ctx context.Context) storage.AppenderV2 {
	if t, ok := scrape.TargetFromContext(ctx); ok {
		// To synthesize start timestamps, a loop withholds the first sample of each counter. Its cache
		// has no metadata before that scrape, and without metadata it recognizes no counters.
		if cache, ok := scrape.MetricMetadataStoreFromContext(ctx); ok && a.synthesizesST && cache.LengthMetadata() == 0 {
			a.ctx = appender.WithPartialScrape(a.ctx, func() bool { return cache.LengthMetadata() > 0 })
		}
		return withTrustedTime(a.forTarget(t, a.observe(ctx, t)), a.clock)
	}
	return a.AppendableV2.AppenderV2(a.ctx)
}

// forTarget returns the appender for one scrape of t. loop is nil if the scrape is not metered.
func (a scrapeAppendable) forTarget(t *scrape.Target, loop *meteredLoop) storage.AppenderV2 {
	every, err := model.ParseDuration(t.GetValue(model.ScrapeIntervalLabel))
	if err != nil { // Prometheus does not scrape such a target anyway.
		return a.AppendableV2.AppenderV2(a.ctx)
	}
	slot := entry.ScrapeSlot{Target: targetHash(t), By: a.runID, Every: time.Duration(every).Milliseconds()}
	if job, err := prompatch.ScrapeConfigOf(t); err == nil {
		slot.Job, slot.TrackTimestamps = job.JobName, job.TrackTimestampsStaleness
	}
	app := a.queue.appender(appender.WithClaim(a.ctx, entry.WriteOptions{Slot: slot}), a.AppendableV2, slot.Target, time.Duration(every), loop)
	if !a.leaderEnds() {
		// Without that leader, a loop ends its series if its target is gone, or if a reload has
		// passed t to a new loop, whose samples protect the series that continue.
		continued := time.Since(t.LastScrape()) < 2*time.Duration(every)
		if continued || !a.inventory.Load().targets[targetID{slot.Job, slot.Target}].present() {
			return app
		}
	}
	// Knowing that the loop has stopped saves looking up the series of markers that will be discarded.
	return &finalMarkerFilter{AppenderV2: app, final: loop != nil && loop.scrapeLoop.Finished()}
}

// finalMarkerFilter discards the stale markers that a scrape loop writes after it has stopped. Only
// that commit marks the report metrics as stale. See ended.go.
type finalMarkerFilter struct {
	storage.AppenderV2
	final bool
}

// Append implements storage.AppenderV2.
func (a *finalMarkerFilter) Append(ref storage.SeriesRef, ls labels.Labels, st, t int64, v float64,
	h *histogram.Histogram, fh *histogram.FloatHistogram, o storage.AppendV2Options,
) (storage.SeriesRef, error) {
	if value.IsStaleNaN(v) && appender.IsReportMetric(o.MetricFamilyName) {
		a.final = true
	}
	if a.final {
		return appender.RefOf(ref, ls), nil
	}
	return a.AppenderV2.Append(ref, ls, st, t, v, h, fh, o)
}

// Commit implements storage.AppenderV2.
func (a *finalMarkerFilter) Commit() error {
	if a.final {
		return a.Rollback()
	}
	return a.AppenderV2.Commit()
}

// targetHash returns the nonzero ID of a target in scrape slots. Targets that are scraped
// separately have different IDs. The ID must be the same on nodes of all versions.
func targetHash(t *scrape.Target) uint64 {
	h := xxhash.New()
	write := func(s string) { _, _ = h.WriteString(s + "\xff") } // Cannot fail.
	write(t.URL().String())
	t.LabelsRange(func(l labels.Label) { write(l.Name); write(l.Value) })
	return h.Sum64() | 1
}
