// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/appender/writers"
	"github.com/deucaliondb/deucalion/monitor/island/localdb"
	own "github.com/deucaliondb/deucalion/storage"
)

// maxParallelHandOvers keeps the hand-over from crowding out the first live scrapes.
const maxParallelHandOvers = 8

// ownedLocked returns the live series of a rule group, which starts with those that it has in state.
func (s *store) ownedLocked(state *fsm.FSM, owner string) map[uint64]labeledSample {
	if s.owned[owner] == nil {
		s.owned[owner] = map[uint64]labeledSample{}
		for _, ls := range state.Owned(owner, math.MaxInt64) {
			s.owned[owner][ls.Hash()] = labeledSample{labels: ls}
		}
	}
	return s.owned[owner]
}

// track notes a sample that the appender has accepted.
func (a *localAppender) track(x labeledSample, o storage.AppendV2Options) {
	a.report.observe(a.ctx, x.labels, x.T, x.V, o)
	a.written = append(a.written, writers.Sample{Hash: labels.StableHash(x.labels), T: x.T, IsStale: x.IsStale()})
	a.series = append(a.series, x.labels)
	if a.copy != nil {
		a.copy.Add(x.labels, x.Sample, labels.Equal(x.labels, a.report.up))
	}
	if !a.fromRule {
		return
	}
	a.store.mu.Lock()
	defer a.store.mu.Unlock()
	owned := a.store.ownedLocked(a.island.opts.FSM, a.claim.Owner)
	if x.IsStale() {
		delete(owned, x.labels.Hash())
	} else {
		owned[x.labels.Hash()] = x
	}
}

// lastScrape is a successful scrape whose samples are in the store.
type lastScrape struct {
	slot   entry.ScrapeSlot
	writer writers.ID
}

// recordWriter records the target or the rule group of the tracked samples.
func (a *localAppender) recordWriter() {
	s, slot := a.store, a.claim.Slot
	if a.group.Interval > 0 && len(a.written) > 0 {
		s.db.Writers.Record(a.group, a.written[0].T, a.written)
	}
	if a.report.up.IsEmpty() || slot.Every <= 0 {
		return
	}
	slot.At = a.report.at
	last := lastScrape{slot: slot}
	if a.report.isScrape() {
		w := writers.Writer{Up: a.report.up, Job: slot.Job, Hash: slot.Target, Interval: slot.Every, Phase: slot.At - slot.Late}
		w.TracksTimestamps = slot.TrackTimestamps
		a.episode.arrivals.Record(slot.At, a.written)
		last.writer = s.db.Writers.Record(w, slot.At, a.written)
	}
	if a.report.v == 0 {
		s.failedScrapes.Add(1)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.lastScrapes, targetOf(slot))
	if a.report.v == 1 {
		s.lastScrapes[targetOf(slot)] = last
	}
}

// handOverScrapes commits the last scrape of each target as an ordinary entry, unless the cluster has
// one of that interval or later. Unlike an import, that updates the target's record, so the series
// that began on the island get their stale markers. It also keeps a scrape in flight out of that slot.
func (i *Island) handOverScrapes(ctx context.Context, term uint64, s *store) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	s.mu.Lock()
	all := maps.Clone(s.lastScrapes)
	s.mu.Unlock()
	_, deletesKnown := i.opts.FSM.DeletesAfter(s.db.LastDelete())
	slots := map[writers.ID]entry.ScrapeSlot{}
	for _, last := range all {
		if deletesKnown && i.lacksScrape(last.slot) {
			slots[last.writer] = last.slot
		}
	}
	samples, err := s.readScrapes(ctx, slots)
	var commits errgroup.Group
	commits.SetLimit(maxParallelHandOvers)
	for id, scrape := range samples {
		commits.Go(func() error { return i.commitScrape(ctx, term, slots[id], scrape) })
	}
	return errors.Join(err, commits.Wait())
}

func (i *Island) lacksScrape(slot entry.ScrapeSlot) bool {
	isPast := slot.At <= time.Now().UnixMilli()
	slot.At, slot.Late = slot.At-slot.Late, 0
	return isPast && !i.opts.FSM.ScrapedSince(slot)
}

func (i *Island) commitScrape(ctx context.Context, term uint64, slot entry.ScrapeSlot, samples []labeledSample) error {
	if !i.lacksScrape(slot) { // A live scrape may have come first by now.
		return nil
	}
	b := i.opts.FSM.NewBatch()
	defer b.Release()
	b.IgnoreDenyRules() // The island has applied them.
	b.SetWriteOptions(entry.WriteOptions{Term: term, Slot: slot})
	for _, x := range samples {
		b.Series(x.labels)
		if x.labels.Get(model.MetricNameLabel) == "up" {
			b.UseSeriesReserve()
		}
		b.Add(x.Sample)
	}
	_, err := b.Commit(ctx, i.opts.Cluster.Requests)
	return err
}

// readScrapes returns the samples of one scrape of each of the given writers.
func (s *store) readScrapes(ctx context.Context, slots map[writers.ID]entry.ScrapeSlot) (map[writers.ID][]labeledSample, error) {
	if len(slots) == 0 {
		return nil, nil
	}
	mint := int64(math.MaxInt64)
	for _, slot := range slots {
		mint = min(mint, slot.At)
		if slot.TrackTimestamps {
			mint = min(mint, slot.At-lookback.Milliseconds())
		}
	}
	q, err := s.db.Querier(mint, math.MaxInt64)
	if err != nil {
		return nil, err
	}
	defer q.Close()
	out := map[writers.ID][]labeledSample{}
	var it chunkenc.Iterator
	set := q.Select(ctx, false, nil, localdb.AllSeries)
	for set.Next() {
		ls := set.At().Labels()
		id, isTracked := s.db.Writers.Tracker(ls)
		if !isTracked {
			id = s.db.Writers.Current(ls)
		}
		slot, found := slots[id]
		if !found {
			continue
		}
		it = set.At().Iterator(it)
		var last own.Sample
		for kind := it.Next(); kind != chunkenc.ValNone && it.AtT() <= slot.At; kind = it.Next() {
			last = own.SampleAt(it, kind)
		}
		if last.T == slot.At || isTracked && last.T != 0 && !last.IsStale() {
			out[id] = append(out[id], labeledSample{ls, last})
		}
	}
	if set.Err() != nil {
		return nil, set.Err()
	}
	return out, nil
}

// handOverRuleSeries commits the newest sample of each live rule series of the outage, unless the
// leader has continued the series. Unlike an import, that makes the rule group own the series, so the
// group's next evaluation either continues it or marks it stale.
// With skipPending, it leaves the pending alerts for another call.
func (i *Island) handOverRuleSeries(ctx context.Context, term uint64, s *store, skipPending bool) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	r, err := i.readRecord()
	outage := r.latestOutages().timestamps()
	for owner, series := range s.newestOwned() {
		b := i.opts.FSM.NewBatch()
		b.IgnoreDenyRules()
		b.SetWriteOptions(entry.WriteOptions{Term: term, Owner: owner})
		for _, x := range series {
			evaluatedAt := x.T + s.db.Writers.Offset(x.labels)
			if evaluatedAt < outage.From || evaluatedAt >= outage.To || skipPending && writers.IsPendingAlert(x.labels) {
				continue
			}
			if i.hasOtherAlertState(x) {
				continue // The merge ends the series where the other state takes over.
			}
			if newestTime(b, x.labels) < x.T {
				b.Add(x.Sample)
			}
		}
		_, commitErr := b.Commit(ctx, i.opts.Cluster.Requests)
		err = cmp.Or(err, commitErr)
		b.Release()
	}
	return err
}

// hasOtherAlertState reports whether x belongs to an alert that the cluster has had in its other state
// since. A stale marker does not count, because it also ends the state from before the outage.
func (i *Island) hasOtherAlertState(x labeledSample) bool {
	rival, isAlert := writers.OtherAlertState(x.labels)
	if !isAlert {
		return false
	}
	_, next, err := i.opts.FSM.Storage().Around(rival, x.T, max(0, i.opts.FSM.MaxTime()-x.T))
	return err == nil && next != math.MaxInt64 // After an error, the next evaluation ends the series.
}

// newestTime makes ls the current series of b, and returns the time of its newest replicated sample.
func newestTime(b *fsm.Batch, ls labels.Labels) int64 {
	b.Series(ls)
	return b.NewestTime()
}

// newestOwned returns the newest sample of each live rule series, by owner.
func (s *store) newestOwned() map[string][]labeledSample {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := map[string][]labeledSample{}
	for owner, series := range s.owned {
		out[owner] = slices.Collect(maps.Values(series))
	}
	return out
}
