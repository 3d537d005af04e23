// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cold

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/storage/view"
)

// The two servers of an HA pair have their own counters and scrape times, so interleaving their
// samples would look like a counter reset at every step. Each series therefore comes from the first
// replica by name, and the next replica only fills its gaps.

// dedupWindow is the maximum distance, in milliseconds, at which neighboring samples affect whether
// a sample is chosen. Replicas are read that far beyond the query's range, so that the result does
// not depend on the range.
const dedupWindow = 10 * 60 * 1000

func widen(mint, maxt int64) (from, to int64) {
	return max(mint, math.MinInt64+dedupWindow) - dedupWindow, min(maxt, math.MaxInt64-dedupWindow) + dedupWindow
}

// hasReplicas reports whether more than one replica has blocks in the closed range.
func hasReplicas(blocks []catalog.Block, mint, maxt int64) bool {
	first := ""
	for _, b := range blocks {
		if b.Replica == "" || !b.Overlaps(mint, maxt) {
			continue
		}
		if first != "" && first != b.Replica {
			return true
		}
		first = b.Replica
	}
	return false
}

// selectReplicas returns the deduplicated series of the sources of each replica.
func selectReplicas(ctx context.Context, replicas map[string][]*view.Source, mint, maxt int64, note func(error) error, ms []*labels.Matcher) (set storage.SeriesSet) {
	from, to := widen(mint, maxt)
	for _, name := range slices.Sorted(maps.Keys(replicas)) {
		q := &view.Querier{Sources: replicas[name], MinTime: from, MaxTime: to, Exact: true, Note: note}
		if next := q.Select(ctx, true, nil, ms...); set == nil {
			set = next
		} else {
			set = joinSets(set, next, func(primary, standby storage.Series) storage.Series {
				return view.Overlay(primary, gapSeries{standby, primary})
			})
		}
	}
	return view.NonEmpty(clipSet{set, mint, maxt}, 0)
}

// gapSeries has the samples of a standby that lie in gaps of the primary: those for which the
// primary has no sample between the standby's previous and next one.
type gapSeries struct {
	storage.Series
	primary storage.Series
}

func (s gapSeries) Iterator(chunkenc.Iterator) chunkenc.Iterator {
	i := &gapIterator{Iterator: s.Series.Iterator(nil), ahead: s.Series.Iterator(nil), primary: s.primary.Iterator(nil), previous: math.MinInt64}
	i.more = i.ahead.Next() != chunkenc.ValNone
	return i
}

type gapIterator struct {
	chunkenc.Iterator
	ahead    chunkenc.Iterator // the standby's next sample, if more is true
	more     bool
	primary  chunkenc.Iterator
	previous int64 // the time of the standby's previous sample
	current  chunkenc.ValueType
	drained  bool // the primary has no more samples
}

func (i *gapIterator) Next() chunkenc.ValueType {
	for i.current = i.Iterator.Next(); i.current != chunkenc.ValNone; i.current = i.Iterator.Next() {
		t := i.AtT()
		before, after := int64(0), int64(0) // 0: no neighbor within reach
		if i.previous >= t-dedupWindow {
			before = t - i.previous
		}
		if i.more = i.more && i.ahead.Next() != chunkenc.ValNone; i.more && i.ahead.AtT() <= t+dedupWindow {
			after = i.ahead.AtT() - t
		}
		i.previous = t
		// At either end of a run of samples, the one known distance stands for both.
		from, to := t-cmp.Or(before, after, dedupWindow), t+cmp.Or(after, before, dedupWindow)
		i.drained = i.drained || i.primary.Seek(from+1) == chunkenc.ValNone
		if i.drained || i.primary.AtT() >= to {
			break
		}
	}
	return i.current
}

func (i *gapIterator) Seek(t int64) chunkenc.ValueType {
	for i.current == chunkenc.ValNone || i.AtT() < t {
		if i.Next() == chunkenc.ValNone {
			break
		}
	}
	return i.current
}

func (i *gapIterator) Err() error {
	return errors.Join(i.Iterator.Err(), i.ahead.Err(), i.primary.Err())
}

// clipSet limits series to a closed range.
type clipSet struct {
	storage.SeriesSet
	mint, maxt int64
}

func (s clipSet) At() storage.Series { return clipSeries{s.SeriesSet.At(), s.mint, s.maxt} }

type clipSeries struct {
	storage.Series
	mint, maxt int64
}

func (s clipSeries) Iterator(chunkenc.Iterator) chunkenc.Iterator {
	return &clipIterator{Iterator: s.Series.Iterator(nil), mint: s.mint, maxt: s.maxt}
}

type clipIterator struct {
	chunkenc.Iterator
	mint, maxt int64
	started    bool
}

func (i *clipIterator) Next() chunkenc.ValueType {
	if !i.started {
		return i.Seek(i.mint)
	}
	return i.clip(i.Iterator.Next())
}

func (i *clipIterator) Seek(t int64) chunkenc.ValueType {
	i.started = true
	return i.clip(i.Iterator.Seek(max(t, i.mint)))
}

func (i *clipIterator) clip(vt chunkenc.ValueType) chunkenc.ValueType {
	if vt == chunkenc.ValNone || i.AtT() > i.maxt {
		return chunkenc.ValNone
	}
	return vt
}
