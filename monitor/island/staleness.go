// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"iter"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/island/localdb"
	own "github.com/deucaliondb/deucalion/storage"
)

// A scrape loop marks as stale only the series of its own previous scrape. The previous scrape that
// an island has stored may be another one: that of the cluster, of a peer, or of an earlier process.
// The island then adds the missing stale markers.

// liveSeries holds the series of each target that have no stale marker yet. The zero value is ready
// to use. Safe for concurrent use.
type liveSeries struct {
	mu      sync.Mutex                 // Protects the fields below.
	earlier map[target][]labels.Labels // From before the episode, until the target is scraped.
	latest  map[target]scrapedSeries
}

// scrapedSeries holds the series of a scrape that need a stale marker if the next scrape lacks them.
type scrapedSeries struct {
	slot   entry.ScrapeSlot
	series iter.Seq[labels.Labels]
}

// load finds the series that an earlier process or episode has left visible. It must be called
// before l is shared.
func (l *liveSeries) load(ctx context.Context, db *localdb.DB) error {
	q, err := db.Querier(time.Now().Add(-lookback).UnixMilli(), math.MaxInt64)
	if err != nil {
		return err
	}
	defer q.Close()
	l.earlier = map[target][]labels.Labels{}
	var it chunkenc.Iterator
	set := q.Select(ctx, false, nil, localdb.AllSeries)
	for set.Next() {
		ls, isLive := set.At().Labels(), false
		it = set.At().Iterator(it)
		for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
			isLive = !own.SampleAt(it, kind).IsStale()
		}
		w, found := db.Writers.Target(ls)
		if isLive && found {
			t := target{w.Job, w.Hash}
			l.earlier[t] = append(l.earlier[t], ls)
		}
	}
	return set.Err()
}

// advance records a scrape and returns the previous one, whose slot is zero if it precedes the episode.
func (l *liveSeries) advance(next scrapedSeries) scrapedSeries {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := targetOf(next.slot)
	previous, found := l.latest[t]
	if !found {
		previous.series = slices.Values(l.earlier[t])
		delete(l.earlier, t)
	}
	if l.latest == nil {
		l.latest = map[target]scrapedSeries{}
	}
	if next.slot.At > previous.slot.At {
		l.latest[t] = next
	}
	return previous
}

// endMissingSeries adds the stale markers that the loop of this scrape cannot know of.
func (a *localAppender) endMissingSeries() {
	slot := a.claim.Slot
	if !a.report.isScrape() || slot.Job == "" || a.report.isPartial {
		return
	}
	slot.At = a.report.at
	previous := a.episode.live.advance(scrapedSeries{slot, a.trackedSeries()})
	isFirst, elapsed := previous.slot.Job == "", slot.At-previous.slot.At
	loopKnowsPrevious := !isFirst && previous.slot.By == slot.By && elapsed < slot.Every*3/2
	if loopKnowsPrevious && !a.hasDenied || elapsed <= 0 {
		return
	}
	written := make(map[uint64]bool, len(a.written))
	for _, x := range a.written {
		written[x.Hash] = true
	}
	end := func(ls labels.Labels) {
		hash := labels.StableHash(ls)
		if !written[hash] {
			written[hash] = true
			// This fails only if another target has written the series since.
			_, _ = a.add(0, ls, 0, slot.At, math.Float64frombits(value.StaleNaN), nil, nil, storage.AOptions{})
		}
	}
	for ls := range previous.series {
		end(ls)
	}
	if isFirst {
		// An empty scrape lacks all series of the target's last replicated one.
		empty := a.island.opts.FSM.NewBatch()
		defer empty.Release()
		empty.SetWriteOptions(entry.WriteOptions{Slot: slot})
		empty.MarkMissingSeries()
		for ls := range empty.Samples() {
			end(ls)
		}
	}
}

// trackedSeries returns the value of scrapedSeries.series.
func (a *localAppender) trackedSeries() iter.Seq[labels.Labels] {
	if a.received != nil {
		return a.received.TrackedSeries // Compressed, because no scrape cache shares these labels.
	}
	tracked := make([]labels.Labels, 0, len(a.written))
	for n, x := range a.written {
		if !x.IsStale && (x.T == a.report.at || a.claim.Slot.TrackTimestamps) {
			tracked = append(tracked, a.series[n])
		}
	}
	return slices.Values(tracked)
}
