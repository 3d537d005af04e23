// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"cmp"
	"slices"
	"sync"

	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/storage"
)

type seriesTime struct {
	ref chunks.HeadSeriesRef
	t   int64
}

func (a seriesTime) compare(b seriesTime) int {
	if a.ref == b.ref {
		return cmp.Compare(a.t, b.t)
	}
	return cmp.Compare(a.ref, b.ref)
}

// Normalise sorts each list by series and time, which also keeps the encoded deltas small. Of
// several samples with the same series and timestamp, it keeps the first and calls dropped for the
// others. The argument again is true if the dropped sample has the same value as the kept one.
func (s *Samples) Normalise(dropped func(ref chunks.HeadSeriesRef, x storage.Sample, again bool)) {
	if !inOrder(s.Floats) {
		if sortByRef(s.Floats); !inOrder(s.Floats) {
			s.sortFloats(dropped)
		}
	}
	if s.Len() == len(s.Floats) {
		return
	}
	for i := range s.Histograms {
		slices.SortStableFunc(s.Histograms[i], func(a, b record.RefHistogramSample) int {
			return seriesTime{a.Ref, a.T}.compare(seriesTime{b.Ref, b.T})
		})
		slices.SortStableFunc(s.FloatHistograms[i], func(a, b record.RefFloatHistogramSample) int {
			return seriesTime{a.Ref, a.T}.compare(seriesTime{b.Ref, b.T})
		})
	}
	if s.hasRepeats() {
		s.dropRepeats(dropped)
	}
}

// keyBuffers holds the scratch space of hasRepeats.
var keyBuffers = sync.Pool{New: func() any { return new([]seriesTime) }}

// hasRepeats reports whether a histogram has the series and timestamp of another sample. Each list
// must be sorted.
func (s *Samples) hasRepeats() bool {
	buf := keyBuffers.Get().(*[]seriesTime)
	defer keyBuffers.Put(buf)
	keys := (*buf)[:0]
	histograms := Samples{Histograms: s.Histograms, FloatHistograms: s.FloatHistograms}
	for ref, x := range histograms.All() {
		keys = append(keys, seriesTime{ref, x.T})
	}
	*buf = Reuse(keys)
	slices.SortFunc(keys, seriesTime.compare)
	floats := s.Floats
	for i, key := range keys {
		for len(floats) > 0 && key.compare(seriesTime{floats[0].Ref, floats[0].T}) > 0 {
			floats = floats[1:]
		}
		if i > 0 && key == keys[i-1] || len(floats) > 0 && key == (seriesTime{floats[0].Ref, floats[0].T}) {
			return true
		}
	}
	return false
}

// dropRepeats removes the histograms that have the series and timestamp of an earlier sample.
func (s *Samples) dropRepeats(dropped func(ref chunks.HeadSeriesRef, x storage.Sample, again bool)) {
	seen := make(map[seriesTime]storage.Sample, s.Len())
	for _, x := range s.Floats {
		seen[seriesTime{x.Ref, x.T}] = storage.Sample{T: x.T, V: x.V}
	}
	again := func(ref chunks.HeadSeriesRef, x storage.Sample) bool {
		old, found := seen[seriesTime{ref, x.T}]
		if found {
			dropped(ref, x, old.Same(x))
		} else {
			seen[seriesTime{ref, x.T}] = x
		}
		return found
	}
	for i, l := range s.Histograms {
		s.Histograms[i] = slices.DeleteFunc(l, func(r record.RefHistogramSample) bool {
			return again(r.Ref, storage.Sample{T: r.T, H: r.H})
		})
	}
	for i, l := range s.FloatHistograms {
		s.FloatHistograms[i] = slices.DeleteFunc(l, func(r record.RefFloatHistogramSample) bool {
			return again(r.Ref, storage.Sample{T: r.T, FH: r.FH})
		})
	}
}

// inOrder reports whether xs is sorted and free of duplicates, as it is in most requests.
func inOrder(xs []record.RefSample) bool {
	for i := 1; i < len(xs); i++ {
		if a, b := &xs[i-1], &xs[i]; a.Ref > b.Ref || a.Ref == b.Ref && a.T >= b.T {
			return false
		}
	}
	return true
}

// sortBuffers holds the scratch space of sortByRef.
var sortBuffers = sync.Pool{New: func() any { return new([]record.RefSample) }}

// sortByRef sorts xs by series with a stable radix sort. A sender that did not create the series, or
// has resharded since, sends them in another order, and a comparison sort would take as long as
// decoding its request.
func sortByRef(xs []record.RefSample) {
	const digitBits = 8
	var differing chunks.HeadSeriesRef
	for i := range xs {
		differing |= xs[i].Ref ^ xs[0].Ref
	}
	buf := sortBuffers.Get().(*[]record.RefSample)
	defer sortBuffers.Put(buf)
	from, to := xs, slices.Grow(*buf, len(xs))[:len(xs)]
	*buf = Reuse(to)
	for shift := 0; differing>>shift != 0; shift += digitBits {
		var starts [1<<digitBits + 1]int
		for i := range from {
			starts[int(uint8(from[i].Ref>>shift))+1]++
		}
		for d := range 1 << digitBits {
			starts[d+1] += starts[d]
		}
		for i := range from {
			d := uint8(from[i].Ref >> shift)
			to[starts[d]] = from[i]
			starts[d]++
		}
		from, to = to, from
	}
	copy(xs, from)
}

func (s *Samples) sortFloats(dropped func(ref chunks.HeadSeriesRef, x storage.Sample, again bool)) {
	order := func(a, b record.RefSample) int { return seriesTime{a.Ref, a.T}.compare(seriesTime{b.Ref, b.T}) }
	slices.SortStableFunc(s.Floats, order)
	kept := s.Floats[:0]
	for _, x := range s.Floats {
		if n := len(kept); n > 0 && order(kept[n-1], x) == 0 {
			y := storage.Sample{T: x.T, V: x.V}
			dropped(x.Ref, y, y.Same(storage.Sample{T: x.T, V: kept[n-1].V}))
			continue
		}
		kept = append(kept, x)
	}
	s.Floats = kept
}
