// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"context"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	walrecord "github.com/prometheus/prometheus/tsdb/record"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/query/blockread"
	"github.com/deucaliondb/deucalion/storage"
)

// readAhead is the number of samples that a rangeReader passes to its queue at once.
const readAhead = 2000

// rangeReader reads a closed time range of an offer's block, without the deleted samples.
type rangeReader struct {
	fsm        *fsm.FSM
	block      tsdb.BlockReader
	mint, maxt int64
	lastDelete uint64 // See offer.lastDelete.

	// These fields are set by loadDeletes.
	deletes  []entry.Delete
	loadedAt uint64 // The result of FSM.LastDelete.
}

// loadDeletes must be called once, before the other methods.
func (r *rangeReader) loadDeletes() (err error) {
	r.loadedAt = r.fsm.LastDelete()
	r.deletes, err = r.currentDeletes()
	return err
}

// hasNewDeletes reports whether samples may have been deleted since loadDeletes. Safe for concurrent
// use.
func (r *rangeReader) hasNewDeletes() bool {
	if r.fsm.LastDelete() == r.loadedAt {
		return false
	}
	current, err := r.currentDeletes()
	return err != nil || len(current) > len(r.deletes)
}

// currentDeletes returns the deletes that overlap the range, and that the block does not reflect.
func (r *rangeReader) currentDeletes() (deletes []entry.Delete, _ error) {
	logged, complete := r.fsm.DeletesAfter(r.lastDelete)
	if !complete {
		return nil, errDeletesUnknown
	}
	for _, x := range logged {
		decoded, err := entry.Decode(entry.KindDelete, x.Payload, nil)
		if err != nil {
			return nil, err
		}
		d := decoded.(entry.Delete)
		if d.Mint <= r.maxt && d.Maxt >= r.mint {
			deletes = append(deletes, d)
		}
	}
	return deletes, nil
}

// deletedRanges returns the time ranges in which a series has been deleted.
func (r *rangeReader) deletedRanges(ls labels.Labels) (ranges []tombstones.Interval) {
	matches := func(selector []*labels.Matcher) bool {
		return labels.Selector(selector).Matches(ls)
	}
	for _, d := range r.deletes {
		if slices.ContainsFunc(d.Selectors, matches) && !slices.ContainsFunc(d.Except, matches) {
			ranges = append(ranges, tombstones.Interval{Mint: d.Mint, Maxt: d.Maxt})
		}
	}
	return ranges
}

// fill passes the samples to q, and returns their number, including the deleted ones.
func (r *rangeReader) fill(ctx context.Context, q *queue) (read int64, _ error) {
	querier, err := blockread.NewQuerier(r.block, r.mint, r.maxt)
	if err != nil {
		return 0, err
	}
	defer querier.Close()
	set := querier.Select(ctx, false, nil, labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*"))
	var it chunkenc.Iterator
	batch := &fsm.Added{}
	for ref := chunks.HeadSeriesRef(1); set.Next(); ref++ {
		series := set.At()
		r.addSeries(batch, ref, series.Labels())
		deleted := r.deletedRanges(series.Labels())
		it = series.Iterator(it)
		for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
			read++
			x := storage.SampleAt(it, kind)
			if !slices.ContainsFunc(deleted, func(d tombstones.Interval) bool { return d.InBounds(x.T) }) {
				batch.Add(ref, x)
			}
		}
		if err := it.Err(); err != nil {
			return read, err
		}
		if max(batch.Len(), len(batch.Series)) < readAhead {
			continue
		}
		if !q.append(batch) || ctx.Err() != nil {
			return read, errAbandoned
		}
		q.pruneSeries(nil)
		batch = &fsm.Added{}
	}
	if !q.append(batch) {
		return read, errAbandoned
	}
	return read, set.Err()
}

func (r *rangeReader) addSeries(to *fsm.Added, ref chunks.HeadSeriesRef, ls labels.Labels) {
	to.Series = append(to.Series, walrecord.RefSeries{Ref: ref, Labels: ls})
	m, found := r.fsm.SeriesMetadata(ls.Get(model.MetricNameLabel))
	if found {
		to.Metadata = append(to.Metadata, walrecord.RefMetadata{Ref: ref, Type: uint8(walrecord.GetMetricType(m.Type)), Unit: m.Unit, Help: m.Help})
	}
}
