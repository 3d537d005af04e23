// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"fmt"
	"math"

	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// All samples of a batch are in one entry, but the labels of its new series need not be. They are ten
// times as large as a sample, and take far longer to apply. A batch with many new series therefore
// defines them first, in entries without samples, as Prometheus does in its WAL. Queries read storage
// and not the series table, so they see none of those series until the samples follow.

// definitionBytes is the size of the labels from which a batch defines its new series, and the size
// of each such entry. Applying it takes a few milliseconds.
const definitionBytes = 512 << 10

// defineSeries applies an entry that only creates series.
func (f *FSM) defineSeries(e *entry.Append, r *Result) {
	t := f.replicated.table.Load()
	r.IDs = make([]uint64, len(e.Series))
	for i, x := range e.Series {
		if !storage.Storable(x.Labels) {
			continue
		}
		hashed := t.HashLabels(x.Labels)
		s := t.ByHashed(hashed)
		if s == nil {
			s = t.AddHashed(hashed)
			// Otherwise the series would look idle, and could be forgotten before its samples arrive.
			s.LastT().Store(e.DefinedAt)
		}
		r.IDs[i] = s.ID
	}
	f.replicated.store.SetLiveSeries(f.SeriesCount())
}

// needsDefinitions reports whether earlier entries should define the new series of e.
func (b *Batch) needsDefinitions(e *entry.Append) bool {
	// The frozen rules of HA deduplication treat a new series differently from a known one.
	if e.Replica != "" {
		return false
	}
	var labelBytes uint64
	for _, s := range e.Series {
		labelBytes += s.Labels.ByteSize()
	}
	return labelBytes > definitionBytes
}

// definableSeries returns the indexes in e.Series of the series that have a value, and the timestamp
// of the oldest value. Only Apply can decide whether a stale marker creates its series.
func definableSeries(e *entry.Append) (indexes []int, oldest int64) {
	hasValue := make([]bool, len(e.Series))
	oldest = math.MaxInt64
	for ref, x := range e.Fresh.All() {
		if !x.IsStale() && storage.ValidTime(x.T) {
			hasValue[ref], oldest = true, min(oldest, x.T)
		}
	}
	for i, ok := range hasValue {
		if ok {
			indexes = append(indexes, i)
		}
	}
	return indexes, oldest
}

// define commits the definitions of the new series of e, and returns an entry that refers to them by
// ID.
func (b *Batch) define(ctx context.Context, p Proposer, e *entry.Append) (*entry.Append, error) {
	indexes, oldest := definableSeries(e)
	// The options give the entries the priority of the batch, and reject them if they would reject it.
	part := entry.Append{Defines: true, DefinedAt: oldest - 1, Claim: entry.WriteOptions{Term: e.Claim.Term, Slot: e.Claim.Slot}}
	part.Claim.Slot.Untracked = ""
	ids := make([]uint64, len(e.Series))
	for len(indexes) > 0 {
		part.Series = part.Series[:0]
		var labelBytes uint64
		for len(part.Series) < len(indexes) && labelBytes < definitionBytes {
			ls := e.Series[indexes[len(part.Series)]].Labels
			part.Series = append(part.Series, record.RefSeries{Ref: chunks.HeadSeriesRef(len(part.Series)), Labels: ls})
			labelBytes += ls.ByteSize()
		}
		r, err := b.propose(ctx, p, part.Encode(), entry.Mode{})
		if err != nil {
			return nil, err
		}
		if len(r.IDs) != len(part.Series) {
			return nil, fmt.Errorf("define series: the leader has returned %d IDs for %d series", len(r.IDs), len(part.Series))
		}
		for i, id := range r.IDs {
			ids[indexes[i]] = id
			b.defined = append(b.defined, record.RefSeries{Ref: chunks.HeadSeriesRef(id), Labels: part.Series[i].Labels})
		}
		b.releaseCommitted(len(r.IDs), r.Index)
		indexes = indexes[len(r.IDs):]
	}
	return e.Resolve(ids), nil
}
