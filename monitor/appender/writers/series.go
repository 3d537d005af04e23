// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package writers

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"

	own "github.com/deucaliondb/deucalion/storage"
)

// maxDelay is how far before an outage a sample of an unknown writer may lie, as after a slow scrape,
// with an exposed timestamp or with a query_offset. TSDB rejects older samples.
const maxDelay = int64(time.Hour / time.Millisecond)

const (
	alertsMetric    = "ALERTS"
	alertStateLabel = "alertstate"
	durationMetric  = "scrape_duration_seconds"
)

// reportMetrics are the series that describe a scrape.
var reportMetrics = []string{
	"up", durationMetric, "scrape_samples_scraped", "scrape_samples_post_metric_relabeling", "scrape_series_added",
	"scrape_timeout_seconds", "scrape_sample_limit", "scrape_body_size_bytes",
}

// IsPendingAlert reports whether ls is a series of ALERTS for a pending alert.
func IsPendingAlert(ls labels.Labels) bool {
	return ls.Get(model.MetricNameLabel) == alertsMetric && ls.Get(alertStateLabel) == "pending"
}

// OtherAlertState returns the series that an alert has in its other state. An alert can fire on one
// island and be pending on another, and only one of the two series may be visible at a time.
func OtherAlertState(ls labels.Labels) (_ labels.Labels, isAlert bool) {
	if ls.Get(model.MetricNameLabel) != alertsMetric {
		return ls, false
	}
	other := "pending"
	if IsPendingAlert(ls) {
		other = "firing"
	}
	return labels.NewBuilder(ls).Set(alertStateLabel, other).Labels(), true
}

// selection selects the missing samples of one series.
type selection struct {
	*Filter
	labels labels.Labels
	local  []own.Sample
	known  []own.Sample // The cluster's samples of the series.
	rival  []own.Sample // The cluster's samples of the result of OtherAlertState.
	out    []own.Sample
	open   bool // Whether the last local sample was selected, and is no stale marker.
}

// add selects x, unless it is out of range or the cluster has a sample at its time.
func (s *selection) add(x own.Sample) {
	inOrder := len(s.out) == 0 || s.out[len(s.out)-1].T < x.T
	if inOrder && s.Mint <= x.T && x.T <= s.Maxt && len(between(s.known, x.T, x.T+1)) == 0 {
		s.out = append(s.out, x)
	}
}

func (s *selection) addMarker(t int64) {
	s.add(own.Sample{T: t, V: math.Float64frombits(value.StaleNaN)})
}

// following returns the time of the sample after local[n].
func (s *selection) following(n int) int64 {
	if n+1 < len(s.local) {
		return s.local[n+1].T
	}
	return never
}

// scraped selects local[n], which the target w has written.
func (s *selection) scraped(n int, w Writer, decisions []decision) {
	x := s.local[n]
	slot := w.slot(x.T)
	k, found := slices.BinarySearchFunc(decisions, x.T, func(d decision, t int64) int { return cmp.Compare(d.at, t) })
	if !found { // As for the final stale markers of a removed target.
		if s.Final && len(between(s.known, slot, slot+w.Interval)) == 0 {
			s.add(x)
		}
		return
	}
	d := decisions[k]
	if d.fate == fills {
		isReport := slices.Contains(reportMetrics, s.labels.Get(model.MetricNameLabel))
		filledBefore := hasValue(between(s.known, slot, slot+w.Interval))
		if isReport || filledBefore {
			return
		}
		// Both scrapes may be punctual, and the stale marker of the failed one would win.
		if !x.IsStale() && len(between(s.known, x.T, x.T+1)) > 0 {
			x.T++
		}
	}
	if d.fate != lost {
		s.add(x)
	}
	continuesHere := d.end == d.heir && s.following(n) <= d.end
	switch {
	case x.IsStale():
		if d.fate == lost && d.heir < s.following(n) {
			s.addMarker(d.heir)
		}
	case d.addsNothing(), d.end == never, continuesHere:
	case d.fate == lost && !hasValue(between(s.known, x.T, x.T+1)): // Another node's scrape has the same time.
	case s.isReportedInstead(n, w, d.end):
	case len(between(s.known, x.T+1, d.end)) == 0:
		s.addMarker(d.end)
	}
}

// isReportedInstead reports whether the sample after local[n] is the report of a scrape at end, and the
// cluster has its own for that interval. The series then continues, although that scrape is not stored.
func (s *selection) isReportedInstead(n int, w Writer, end int64) bool {
	if s.following(n) != end || s.local[n+1].IsStale() {
		return false
	}
	slot := w.slot(end)
	return hasValue(between(s.known, slot, slot+w.Interval))
}

// endTracked ends a series with exposed timestamps after its last local sample, if the cluster's next
// scrape of its target has lacked it. A scrape that repeats the last timestamp has stored that sample.
func (s *selection) endTracked(decisions []decision) {
	if len(s.local) == 0 || len(decisions) == 0 {
		return
	}
	x, last := s.local[len(s.local)-1], decisions[len(decisions)-1]
	if !x.IsStale() && last.nextIsForeign && len(between(s.known, x.T, never)) == 0 {
		s.addMarker(last.end)
	}
}

// evaluated selects local[n], which the rule group w has written. Outside an outage, the cluster has
// evaluated the rule with better input, even if it has no result.
func (s *selection) evaluated(n int, w Writer) {
	x, wasOpen := s.local[n], s.open
	from, to := x.T-w.Interval/2, x.T+w.Interval/2
	s.open = false
	// What ends or delays an alert waits for the results of the other islands.
	waits := !s.Final && (x.IsStale() || IsPendingAlert(s.labels))
	switch {
	case len(between(s.known, from, to)) > 0:
	case !s.inOutage(x.T+w.Offset, w.Interval), !x.IsStale() && hasValue(between(s.rival, from, to)):
		if wasOpen {
			s.addMarker(x.T)
		}
	case !waits:
		s.add(x)
		s.open = !x.IsStale()
		takeover := between(s.rival, x.T+1, s.following(n))
		if s.open && hasValue(takeover) {
			s.addMarker(takeover[0].T)
			s.open = false
		}
	}
}

// unattributed selects local[n], whose writer is unknown. Only a very close sample is a duplicate.
func (s *selection) unattributed(n int) {
	x := s.local[n]
	if s.inOutage(x.T, maxDelay) && len(between(s.known, x.T-MaxJitter, x.T+MaxJitter)) == 0 {
		s.add(x)
	}
}
