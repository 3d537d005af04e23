// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"cmp"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/storage"
)

// MaxSamples and MaxSeries limit an entry to about 256 KiB, above which Raft uses more CPU per
// byte. An entry is only larger if a single series has more than MaxSamples samples.
const (
	MaxSamples = 16 << 10
	MaxSeries  = 1 << 10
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
		s.sortFloats(dropped)
	}
	if s.Len() == len(s.Floats) {
		return
	}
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
		slices.SortStableFunc(l, func(a, b record.RefHistogramSample) int {
			return seriesTime{a.Ref, a.T}.compare(seriesTime{b.Ref, b.T})
		})
		s.Histograms[i] = slices.DeleteFunc(l, func(r record.RefHistogramSample) bool {
			return again(r.Ref, storage.Sample{T: r.T, H: r.H})
		})
	}
	for i, l := range s.FloatHistograms {
		slices.SortStableFunc(l, func(a, b record.RefFloatHistogramSample) int {
			return seriesTime{a.Ref, a.T}.compare(seriesTime{b.Ref, b.T})
		})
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

// Relabel returns an Append in which the known series of e are fresh series, identified by labels
// instead of IDs. names must contain every series ID in e.
func (e *Append) Relabel(names map[uint64]labels.Labels) *Append {
	out := &Append{Series: slices.Clone(e.Series), Fresh: e.Fresh, Metadata: e.Metadata, Claim: e.Claim, Replica: e.Replica}
	at := make(map[string]chunks.HeadSeriesRef, len(out.Series))
	for i, s := range out.Series {
		at[string(s.Labels.Bytes(nil))] = chunks.HeadSeriesRef(i)
	}
	out.Fresh.addAll(&e.Known, func(id chunks.HeadSeriesRef) chunks.HeadSeriesRef {
		ls := names[uint64(id)]
		return internSeries(out, at, string(ls.Bytes(nil)), ls)
	})
	return out
}

// internSeries returns the index of a series in e.Series, appending the series if its key is not
// yet in the map at.
func internSeries[K comparable](e *Append, at map[K]chunks.HeadSeriesRef, key K, ls labels.Labels) chunks.HeadSeriesRef {
	ref, ok := at[key]
	if !ok {
		ref = chunks.HeadSeriesRef(len(e.Series))
		at[key] = ref
		e.Series = append(e.Series, record.RefSeries{Ref: ref, Labels: ls})
	}
	return ref
}

// addAll adds all samples and exemplars of other, translating their series refs with ref.
func (s *Samples) addAll(other *Samples, ref func(chunks.HeadSeriesRef) chunks.HeadSeriesRef) {
	for r, x := range other.All() {
		s.Add(ref(r), x)
	}
	for _, x := range other.Exemplars {
		x.Ref = ref(x.Ref)
		s.Exemplars = append(s.Exemplars, x)
	}
}

// Cut splits e into entries within MaxSamples and MaxSeries, keeping the samples of each series
// together. It returns nil if e is empty.
func (e *Append) Cut() []*Append {
	size := e.Len() + e.exemplars()
	switch {
	case size+len(e.Metadata)+len(e.Claim.Values) == 0:
		return nil
	case size <= MaxSamples && len(e.Series) <= MaxSeries:
		return []*Append{e}
	}
	var out []*Append
	for _, part := range e.Known.split() {
		out = append(out, &Append{Known: *part})
	}
	for _, part := range e.Fresh.split() {
		n := &Append{}
		at := map[chunks.HeadSeriesRef]chunks.HeadSeriesRef{}
		n.Fresh.addAll(part, func(r chunks.HeadSeriesRef) chunks.HeadSeriesRef { return internSeries(n, at, r, e.Series[r].Labels) })
		out = append(out, n)
	}
	if len(out) == 0 {
		out = append(out, &Append{})
	}
	for _, x := range out {
		x.Claim.Term, x.Claim.Owner, x.Claim.Slot, x.Replica = e.Claim.Term, e.Claim.Owner, e.Claim.Slot, e.Replica
	}
	out[0].Metadata, out[0].Claim.Values = e.Metadata, e.Claim.Values
	return out
}

// split splits s into parts of bounded size, keeping the samples and exemplars of each series
// together.
func (s *Samples) split() []*Samples {
	count := map[chunks.HeadSeriesRef]int{}
	for ref := range s.All() {
		count[ref]++
	}
	for _, x := range s.Exemplars {
		count[x.Ref]++
	}
	home := make(map[chunks.HeadSeriesRef]*Samples, len(count))
	var parts []*Samples
	size, series := 0, 0
	for _, ref := range SortedKeys(count) {
		if len(parts) == 0 || size+count[ref] > MaxSamples || series == MaxSeries {
			parts = append(parts, &Samples{})
			size, series = 0, 0
		}
		size += count[ref]
		series++
		home[ref] = parts[len(parts)-1]
	}
	for ref, x := range s.All() {
		home[ref].Add(ref, x)
	}
	for _, x := range s.Exemplars {
		home[x.Ref].Exemplars = append(home[x.Ref].Exemplars, x)
	}
	return parts
}
