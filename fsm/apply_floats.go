// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"slices"

	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/storage"
)

// This file is the fast path of applyAppend. Nearly all entries contain only float samples of known
// series, and nearly all of those samples are the newest of their series. For them, the fast path
// has the same effect as applySample, but it reads only the pages of the series table and so avoids
// a cache miss for each seriestable.Series.

// hasAllSeries reports whether the table contains the series of all samples.
func hasAllSeries(t *seriestable.Table, xs []record.RefSample) bool {
	var p *seriestable.Page
	for i := range xs {
		id := uint64(xs[i].Ref)
		if !p.Has(id) {
			if p = t.Page(id); p == nil {
				return false
			}
		}
		if p.Series(id) == nil {
			return false
		}
	}
	return true
}

// applyFloats applies float samples whose series are all in the table.
func (a *appendOp) applyFloats(xs []record.RefSample) error {
	t := a.f.replicated.table.Load()
	usual := a.tryFloat
	if a.sender.Replica != 0 {
		a.f.scratch.positionBuf = slices.Grow(a.f.scratch.positionBuf[:0], len(xs))
		usual, a.dedup.deduplicated = a.tryElectedFloat, a.f.scratch.positionBuf
	}
	var p *seriestable.Page
	for i := range xs {
		if i%prefetchBatch == 0 && a.sender.Replica != 0 {
			a.prefetchMembers(xs[i:min(i+prefetchBatch, len(xs))])
		}
		x := &xs[i]
		id := uint64(x.Ref)
		if !p.Has(id) {
			p = t.Page(id)
		}
		done, err := usual(p, id, x)
		if err != nil {
			return err
		}
		if !done {
			if err := a.applySample(pendingSample{a.pos, p.Series(id), nil, storage.Sample{ST: x.ST, T: x.T, V: x.V}}); err != nil {
				return err
			}
		}
		a.pos++
	}
	return nil
}

// tryFloat stores a sample if it qualifies for the fast path. Otherwise it has no effect and
// returns false.
func (a *appendOp) tryFloat(p *seriestable.Page, id uint64, x *record.RefSample) (done bool, err error) {
	if !a.isSimpleAppend(p, id, x) || p.Paired(id) || p.Member(id) != nil || !a.app.Float(*p.Ref(id), x.T, x.V) {
		return false, nil
	}
	p.LastT(id).Store(x.T)
	a.advanceMaxTime(x.T)
	return true, nil
}

// isSimpleAppend reports whether x would be admitted as the newest sample of a float series without
// changing the type or owner of the series.
func (a *appendOp) isSimpleAppend(p *seriestable.Page, id uint64, x *record.RefSample) bool {
	return x.T > max(p.LastT(id).Load(), a.f.replicated.storedTo) && x.T >= a.f.replicated.minValidTime && storage.ValidTime(x.T) &&
		x.ST == 0 && !value.IsStaleNaN(x.V) && p.Kind(id) == seriestable.Float && p.Owner(id) == a.owner
}
