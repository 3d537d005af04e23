// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"
)

// MaxSamples and MaxSeries limit an entry to about 256 KiB, above which Raft uses more CPU per
// byte. An entry is only larger if a single series has more than MaxSamples samples.
const (
	MaxSamples = 16 << 10
	MaxSeries  = 1 << 10
)

// bucketsPerSample is the number of histogram buckets that count as one more sample toward
// MaxSamples. Every node decodes a whole entry at once, at eight bytes per bucket.
const bucketsPerSample = 16

// eachHistogram calls f with the series and the number of buckets of each histogram.
func (s *Samples) eachHistogram(f func(ref chunks.HeadSeriesRef, buckets int)) {
	for list := range s.Histograms {
		for _, x := range s.Histograms[list] {
			f(x.Ref, len(x.H.PositiveBuckets)+len(x.H.NegativeBuckets))
		}
		for _, x := range s.FloatHistograms[list] {
			f(x.Ref, len(x.FH.PositiveBuckets)+len(x.FH.NegativeBuckets))
		}
	}
}

// Relabel returns an Append in which the known series of e are fresh series, identified by labels
// instead of IDs. names must contain every series ID in e.
func (e *Append) Relabel(names map[uint64]labels.Labels) *Append {
	out := &Append{Series: slices.Clone(e.Series), Metadata: e.Metadata, Claim: e.Claim, Replica: e.Replica}
	// Copy the samples, because sorting those of the result must leave e intact.
	out.Fresh.addAll(&e.Fresh, func(ref chunks.HeadSeriesRef) chunks.HeadSeriesRef { return ref })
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

// Split splits e into entries within MaxSamples and MaxSeries, keeping the samples of each series
// together. It returns nil if e is empty.
func (e *Append) Split() []*Append {
	size := e.Len() + e.exemplars()
	addBuckets := func(_ chunks.HeadSeriesRef, buckets int) { size += buckets / bucketsPerSample }
	e.Known.eachHistogram(addBuckets)
	e.Fresh.eachHistogram(addBuckets)
	switch {
	case size+len(e.Metadata)+len(e.Claim.Values) == 0:
		return nil
	case size <= MaxSamples && len(e.Series) <= MaxSeries:
		return []*Append{e}
	}
	var out []*Append
	for _, part := range e.Known.splitKnown() {
		out = append(out, &Append{Known: *part})
	}
	out = append(out, e.splitFresh()...)
	if len(out) == 0 {
		out = append(out, &Append{})
	}
	for _, x := range out {
		x.Claim.Term, x.Claim.Owner, x.Claim.Slot, x.Replica = e.Claim.Term, e.Claim.Owner, e.Claim.Slot, e.Replica
	}
	out[0].Metadata, out[0].Claim.Values = e.Metadata, e.Claim.Values
	return out
}

// splitFresh returns entries for the samples of new series.
func (e *Append) splitFresh() (out []*Append) {
	if e.hasOneFloatPerSeries() { // As in a first scrape. It needs no maps.
		for floats := range slices.Chunk(e.Fresh.Floats, MaxSeries) {
			n := &Append{Series: make([]record.RefSeries, len(floats))}
			n.Fresh.Floats = slices.Clone(floats)
			for i, x := range floats {
				ref := chunks.HeadSeriesRef(i)
				n.Series[i] = record.RefSeries{Ref: ref, Labels: e.Series[x.Ref].Labels}
				n.Fresh.Floats[i].Ref = ref
			}
			out = append(out, n)
		}
		return out
	}
	for _, part := range e.Fresh.split() {
		n := &Append{}
		at := map[chunks.HeadSeriesRef]chunks.HeadSeriesRef{}
		n.Fresh.addAll(part, func(r chunks.HeadSeriesRef) chunks.HeadSeriesRef { return internSeries(n, at, r, e.Series[r].Labels) })
		out = append(out, n)
	}
	return out
}

// hasOneFloatPerSeries reports whether e.Fresh has only floats, each of a later series than the last.
func (e *Append) hasOneFloatPerSeries() bool {
	floats := e.Fresh.Floats
	if e.Fresh.Len() != len(floats) || len(e.Fresh.Exemplars) > 0 {
		return false
	}
	for i := 1; i < len(floats); i++ {
		if floats[i].Ref <= floats[i-1].Ref {
			return false
		}
	}
	return true
}

// splitKnown is like split. Sorted floats, as in nearly all large scrapes, are cut without a copy,
// and without regard to MaxSeries, because known series have no labels in an entry.
func (s *Samples) splitKnown() (parts []*Samples) {
	if s.Len() != len(s.Floats) || len(s.Exemplars) > 0 || !inOrder(s.Floats) {
		return s.split()
	}
	for rest := s.Floats; len(rest) > 0; {
		end := 0
		for i := 1; i <= len(rest) && (i <= MaxSamples || end == 0); i++ {
			if i == len(rest) || rest[i].Ref != rest[i-1].Ref {
				end = i
			}
		}
		parts, rest = append(parts, &Samples{Floats: rest[:end:end]}), rest[end:]
	}
	return parts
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
	s.eachHistogram(func(ref chunks.HeadSeriesRef, buckets int) { count[ref] += buckets / bucketsPerSample })
	partOf := make(map[chunks.HeadSeriesRef]*Samples, len(count))
	var parts []*Samples
	size, series := 0, 0
	for _, ref := range SortedKeys(count) {
		if len(parts) == 0 || size+count[ref] > MaxSamples || series == MaxSeries {
			parts = append(parts, &Samples{})
			size, series = 0, 0
		}
		size += count[ref]
		series++
		partOf[ref] = parts[len(parts)-1]
	}
	for ref, x := range s.All() {
		partOf[ref].Add(ref, x)
	}
	for _, x := range s.Exemplars {
		partOf[x.Ref].Exemplars = append(partOf[x.Ref].Exemplars, x)
	}
	return parts
}
