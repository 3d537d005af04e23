// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"
)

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

// Resolve is the opposite of Relabel. It returns an Append in which e.Series[i] is the known series
// ids[i], unless that ID is 0.
func (e *Append) Resolve(ids []uint64) *Append {
	out := &Append{Metadata: e.Metadata, Claim: e.Claim, Replica: e.Replica}
	out.Known.Floats = make([]record.RefSample, 0, len(e.Known.Floats)+len(e.Fresh.Floats))
	out.Known.addAll(&e.Known, func(id chunks.HeadSeriesRef) chunks.HeadSeriesRef { return id })
	at := map[chunks.HeadSeriesRef]chunks.HeadSeriesRef{}
	target := func(ref chunks.HeadSeriesRef) (*Samples, chunks.HeadSeriesRef) {
		if ids[ref] != 0 {
			return &out.Known, chunks.HeadSeriesRef(ids[ref])
		}
		return &out.Fresh, internSeries(out, at, ref, e.Series[ref].Labels)
	}
	for ref, x := range e.Fresh.All() {
		to, ref := target(ref)
		to.Add(ref, x)
	}
	for _, x := range e.Fresh.Exemplars {
		to, ref := target(x.Ref)
		x.Ref = ref
		to.Exemplars = append(to.Exemplars, x)
	}
	return out
}
