// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/monitor/appender"
)

// scrapeAppendable tags each scrape with its scrape slot, commits it through the queue, and lets
// Stop abort pending commits. The context of a scrape pool cannot do that, because it is canceled
// only after all appends have finished.
//
// In Prometheus 3.17.0-rc.0, a loop calls AppenderV2 after its request instead of before. The
// upgrade must review what depends on the time of that call, such as withTrustedTime, and run all
// tests of this package.
type scrapeAppendable struct {
	storage.AppendableV2
	queue *commitQueue
	clock func() (now time.Time, clockOff bool) // See peers.Clock.TrustedTime.
	// keepsMarkers reports whether to store the final stale markers of a loop.
	keepsMarkers func(*loop) bool
	ctx          context.Context
	runID        uint64 // A random ID that differs between nodes and between restarts.
	// synthesizesST is whether scrape loops synthesize start timestamps.
	synthesizesST bool
}

func (a *scrapeAppendable) AppenderV2(loopCtx context.Context) storage.AppenderV2 {
	l := loopCtx.Value(loopKey{}).(*loop)
	if l.running == nil {
		if !a.keepsMarkers(l) {
			return discardingAppender{}
		}
		return withTrustedTime(a.queued(appender.Params{}, l, 0), a.clock)
	}
	finder := &untrackedFinder{cache: l.Cache, at: l.running.at.UnixMilli()}
	params := appender.Params{Untracked: &finder.untracked}
	// To synthesize start timestamps, a loop withholds the first sample of each counter. Its cache
	// has no metadata before that scrape, and without metadata it recognizes no counters.
	if a.synthesizesST && l.Cache.Len().Metadata == 0 {
		params.Partial = func() bool { return l.Cache.Len().Metadata > 0 }
	}
	finder.AppenderV2 = a.forAttempt(params, l.running, l.metered)
	return finder
}

// forAttempt returns an appender for a scrape. metered may be nil.
func (a *scrapeAppendable) forAttempt(params appender.Params, scrape *attempt, metered *meteredLoop) storage.AppenderV2 {
	app := a.queued(params, scrape.loop, scrape.at.UnixMilli()-scrape.due.UnixMilli())
	app.attempt, app.loop = scrape, metered
	return withTrustedTime(app, a.clock)
}

func (a *scrapeAppendable) queued(params appender.Params, l *loop, lateMillis int64) *queuedAppender {
	slot := l.slot(time.Now()) // The report metrics determine the time.
	slot.By, slot.Late, slot.TrackTimestamps = a.runID, lateMillis, l.trackTimestamps.Load()
	params.Claim.Slot = slot
	return a.queue.appender(appender.WithParams(a.ctx, params), a.AppendableV2, l.id.key(), l.Interval)
}

type discardingAppender struct{}

func (discardingAppender) Append(ref storage.SeriesRef, ls labels.Labels, _, _ int64, _ float64,
	_ *histogram.Histogram, _ *histogram.FloatHistogram, _ storage.AppendV2Options,
) (storage.SeriesRef, error) {
	return appender.RefOf(ref, ls), nil
}

func (discardingAppender) Commit() error   { return nil }
func (discardingAppender) Rollback() error { return nil }

// targetHash returns the nonzero ID of a target in scrape slots. It is unique only within a job,
// see targetID. The ID must be the same on nodes of all versions.
func targetHash(t *scrape.Target) uint64 {
	h := xxhash.New()
	write := func(s string) { _, _ = h.WriteString(s + "\xff") } // Cannot fail.
	write(t.URL().String())
	t.LabelsRange(func(l labels.Label) { write(l.Name); write(l.Value) })
	return h.Sum64() | 1
}
