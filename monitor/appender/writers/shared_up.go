// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package writers

import (
	"slices"

	"github.com/prometheus/common/model"

	own "github.com/deucaliondb/deucalion/storage"
)

// Targets with the same labels write the same series up, as when two jobs keep different metrics of
// one exporter. A sample of up then does not show which of them was scraped, so each of their series
// is merged on its own.

// sharesUp reports whether another target writes the series up of w.
func (f *Filter) sharesUp(w Writer) bool {
	return w.isTarget() && f.sharedUp()[w.Hash]
}

// findSharedUp returns the hashes of the targets that share their series up. The cluster's targets
// count too, because a short outage may end before the slower job is due.
func (f *Filter) findSharedUp() map[uint64]bool {
	found, byUp, jobs := map[uint64]bool{}, map[uint64]Writer{}, map[uint64]string{}
	for _, w := range f.log.all() {
		if !w.isTarget() {
			continue
		}
		up := w.Up.Hash()
		other, seen := byUp[up]
		if seen && (other.Job != w.Job || other.Hash != w.Hash) {
			found[w.Hash], found[other.Hash] = true, true
		}
		byUp[up], jobs[w.Hash] = w, w.Job
	}
	if f.ClusterTargets == nil {
		return found
	}
	for _, slot := range f.ClusterTargets() {
		job, seen := jobs[slot.Target]
		if seen && job != slot.Job {
			found[slot.Target] = true
		}
	}
	return found
}

// withFastestSharer attributes a series to the writer with the shortest interval, if all of its writers
// share their series up. They write in turn or at the same time, so h cannot tell their samples apart.
func (f *Filter) withFastestSharer(h history) history {
	fastest := h.current
	if fastest != shared && !f.sharesUp(f.writer(fastest)) {
		return h
	}
	for _, e := range h.earlier {
		w := f.writer(e.id)
		if !f.sharesUp(w) {
			return h
		}
		if fastest == shared || w.Interval < f.writer(fastest).Interval {
			fastest = e.id
		}
	}
	return history{current: fastest, tracker: h.tracker}
}

// scrapedWithSharedUp selects local[n], unless another node has stored the series in that interval.
func (s *selection) scrapedWithSharedUp(n int, w Writer, t targetDecisions) {
	x, wasOpen := s.local[n], s.open
	slot := w.slot(x.T)
	stored := between(s.known, slot, slot+w.Interval)
	hasRival := slices.ContainsFunc(stored, func(y own.Sample) bool {
		return !y.IsStale() && !hasValue(between(s.local, y.T, y.T+1))
	})
	mayFail := s.inOutage(x.T, w.Interval)
	var wanted bool
	switch {
	case x.IsStale():
		endedBefore := slices.ContainsFunc(stored, own.Sample.IsStale)
		wanted = s.Final && !hasRival && !endedBefore && (mayFail || wasOpen)
	case !slices.Contains(reportMetrics, s.labels.Get(model.MetricNameLabel)):
		wanted = !hasRival
		same := between(s.known, x.T, x.T+1)
		if len(same) > 0 && same[0].IsStale() {
			x.T++ // The stale marker of the cluster's failed scrape would win.
		}
	case hasScrapeAt(t.local, x.T) && scrapesFrom(t.local, x.T)[0].result != succeeded:
		wanted = s.Final && !hasRival && mayFail
	default:
		wanted = !hasRival || w.bestIn(t.cluster, slot) == placeholder
	}
	s.open = wanted && !x.IsStale()
	if wanted {
		s.add(x)
	}
}
