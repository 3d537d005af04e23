// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"cmp"
	"maps"
	"slices"

	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// sampleType identifies the list of entry.Samples to which a sample belongs.
type sampleType struct{ histogram, floatHistogram, customBuckets bool }

func typeOf(x storage.Sample) sampleType {
	return sampleType{x.H != nil, x.FH != nil, x.H != nil && x.H.UsesCustomBuckets() || x.FH != nil && x.FH.UsesCustomBuckets()}
}

// splitAtTypeChanges returns the parts in which s must be enqueued, or nil if s needs no split. A queue
// takes samples by type, so the stale marker of a histogram would otherwise overtake the histogram.
func splitAtTypeChanges(s *entry.Samples) []entry.Samples {
	mixed := seriesWithSeveralTypes(s)
	if len(mixed) == 0 {
		return nil
	}
	parts := []entry.Samples{{Exemplars: s.Exemplars}}
	bySeries := map[chunks.HeadSeriesRef][]storage.Sample{}
	for ref, x := range s.All() {
		if mixed[ref] {
			bySeries[ref] = append(bySeries[ref], x)
		} else {
			parts[0].Add(ref, x)
		}
	}
	for _, ref := range slices.Sorted(maps.Keys(bySeries)) {
		samples, part := bySeries[ref], 0
		slices.SortStableFunc(samples, func(a, b storage.Sample) int { return cmp.Compare(a.T, b.T) })
		for n, x := range samples {
			if n > 0 && typeOf(x) != typeOf(samples[n-1]) {
				part++
			}
			if part == len(parts) {
				parts = append(parts, entry.Samples{})
			}
			parts[part].Add(ref, x)
		}
	}
	return parts
}

func seriesWithSeveralTypes(s *entry.Samples) map[chunks.HeadSeriesRef]bool {
	if s.Len() == len(s.Floats) {
		return nil
	}
	types, mixed := map[chunks.HeadSeriesRef]sampleType{}, map[chunks.HeadSeriesRef]bool{}
	histograms := entry.Samples{Histograms: s.Histograms, FloatHistograms: s.FloatHistograms}
	for ref, x := range histograms.All() {
		types[ref] = typeOf(x)
	}
	for ref, x := range s.All() {
		other, hasHistogram := types[ref]
		if hasHistogram && other != typeOf(x) {
			mixed[ref] = true
		}
	}
	return mixed
}
