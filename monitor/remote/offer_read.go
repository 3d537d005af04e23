// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"cmp"
	"context"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blockfile"
)

// allSeries matches every series of a block.
var allSeries = labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")

// rangeReader reads a closed time range of an offer's block, without the deleted samples.
type rangeReader struct {
	fsm        *fsm.FSM
	mint, maxt int64
	lastDelete uint64 // See protocol.OfferTerms.

	// These fields are set by loadDeletes.
	deletes  []entry.Delete
	loadedAt uint64 // The result of FSM.LastDelete.
}

// loadDeletes must be called before the other methods.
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

// appendSamples appends the samples of series that have not been deleted to samples. read includes
// the deleted ones.
func (r *rangeReader) appendSamples(samples []storage.Sample, series promstorage.Series) (_ []storage.Sample, read int64, _ error) {
	deleted := r.deletedRanges(series.Labels())
	it := series.Iterator(nil)
	for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
		read++
		x := storage.SampleAt(it, kind)
		if !slices.ContainsFunc(deleted, func(d tombstones.Interval) bool { return d.InBounds(x.T) }) {
			samples = append(samples, x)
		}
	}
	return samples, read, it.Err()
}

// fill passes the samples of block to q, and returns their number, including the deleted ones.
func (r *rangeReader) fill(ctx context.Context, block tsdb.BlockReader, q *queue) (total int64, _ error) {
	querier, err := blockfile.NewQuerier(block, r.mint, r.maxt)
	if err != nil {
		return 0, err
	}
	defer querier.Close()
	w := &seriesWriter{fsm: r.fsm, queue: q}
	var samples []storage.Sample
	set := querier.Select(ctx, false, nil, allSeries)
	for set.Next() {
		series := set.At()
		var read int64
		samples, read, err = r.appendSamples(samples[:0], series)
		total += read
		err = cmp.Or(err, ctx.Err(), w.add(series.Labels(), samples))
		if err != nil {
			return total, err
		}
	}
	return total, cmp.Or(set.Err(), w.close())
}
