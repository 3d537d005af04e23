// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// Halve splits an entry that cannot be proposed as a whole. The halves must be committed in order.
// It reports false if e has fewer than two samples and exemplars.
//
// It splits by time, so that the first half leaves a state that has existed. Only if all samples
// have the same timestamp does it split by series. Exemplars follow all samples, because they need
// their series.
func (e *Append) Halve() (first, second *Append, ok bool) {
	items := e.Len() + e.exemplars()
	if items < 2 {
		return nil, nil, false
	}
	first = &Append{Metadata: e.Metadata, Claim: e.Claim, Replica: e.Replica}
	second = &Append{Claim: e.Claim, Replica: e.Replica}
	second.Claim.Values = nil

	mint, maxt := e.TimeRange()
	byTime := mint < maxt
	middle := mint + int64(uint64(maxt-mint)/2)
	fresh := map[*Append]map[chunks.HeadSeriesRef]chunks.HeadSeriesRef{first: {}, second: {}}
	placed := 0
	place := func(from *Samples, ref chunks.HeadSeriesRef, isEarly bool) (*Samples, chunks.HeadSeriesRef) {
		half := second
		if byTime && isEarly || !byTime && placed < items/2 {
			half = first
		}
		placed++
		if from == &e.Known {
			return &half.Known, ref
		}
		return &half.Fresh, internSeries(half, fresh[half], ref, e.Series[ref].Labels)
	}
	// New series come first, so that the known series up does not vouch for half of a first scrape.
	sections := []*Samples{&e.Fresh, &e.Known}
	for _, from := range sections {
		for ref, x := range from.All() {
			to, ref := place(from, ref, x.T <= middle)
			to.Add(ref, x)
		}
	}
	for _, from := range sections {
		for _, x := range from.Exemplars {
			to, ref := place(from, x.Ref, false)
			x.Ref = ref
			to.Exemplars = append(to.Exemplars, x)
		}
	}
	return first, second, true
}
