// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"slices"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// Start adds a synthetic zero sample at the time began, when the counter or histogram of the
// current series started. t is the timestamp of the sample that carried the start time, and h or fh
// is its value if it is a histogram. The zero sample is skipped if the series has newer samples.
// The Outcome always excludes it.
func (b *Batch) Start(began, t int64, h *histogram.Histogram, fh *histogram.FloatHistogram) {
	if b.Denied() {
		return
	}
	if began <= 0 || began >= t || began <= b.NewestTime() || began < b.f.lowestValidTime() || b.curInvalid || b.overLimit() {
		return
	}
	x := storage.Sample{T: began}
	switch {
	case fh != nil:
		x.FH = &histogram.FloatHistogram{
			CounterResetHint: histogram.CounterReset, Schema: fh.Schema,
			ZeroThreshold: fh.ZeroThreshold, CustomValues: fh.CustomValues,
		}
	case h != nil:
		x.H = &histogram.Histogram{
			CounterResetHint: histogram.CounterReset, Schema: h.Schema,
			ZeroThreshold: h.ZeroThreshold, CustomValues: h.CustomValues,
		}
	}
	to, ref := b.target()
	b.synthetic = append(b.synthetic, syntheticSample{RejectedSample{Labels: b.Labels(), T: began}, x, to, ref, t})
}

// hasStartSamples reports whether Start has added a sample.
func (t *tally) hasStartSamples() bool {
	return slices.ContainsFunc(t.synthetic, func(s syntheticSample) bool { return s.to != nil })
}

// addStartSamples adds the samples from Start to the entry. It omits those that would not directly
// precede the sample that carried the start time, because they would count as a reset.
func (b *Batch) addStartSamples() {
	if !b.hasStartSamples() {
		return
	}
	times, t := b.timesOfStartedSeries(), b.f.replicated.table.Load()
	b.synthetic = slices.DeleteFunc(b.synthetic, func(s syntheticSample) bool {
		if s.to == nil {
			return false
		}
		own := times[entrySeries{s.to, s.ref}]
		next, _ := slices.BinarySearch(own, s.x.T)
		if next < len(own) && own[next] < s.carriedAt {
			return true
		}
		stored := t.ByLabels(s.sample.Labels) // This node may have caught up since Start.
		return stored != nil && s.x.T <= stored.LastT().Load()
	})
	for _, s := range b.synthetic {
		if s.to != nil {
			s.to.Add(s.ref, s.x)
		}
	}
}

// entrySeries identifies a series by its section of the entry, and its ref there.
type entrySeries struct {
	in  *entry.Samples
	ref chunks.HeadSeriesRef
}

// timesOfStartedSeries returns the sorted timestamps in the entry of each series with a start sample.
func (b *Batch) timesOfStartedSeries() map[entrySeries][]int64 {
	times := map[entrySeries][]int64{}
	for _, s := range b.synthetic {
		times[entrySeries{s.to, s.ref}] = nil
	}
	for _, section := range []*entry.Samples{&b.entry.Known, &b.entry.Fresh} {
		for ref, x := range section.All() {
			series := entrySeries{section, ref}
			if list, ok := times[series]; ok {
				times[series] = append(list, x.T)
			}
		}
	}
	for _, list := range times {
		slices.Sort(list)
	}
	return times
}
