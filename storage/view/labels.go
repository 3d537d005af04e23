// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package view

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/prometheus/prometheus/tsdb/tombstones"
	"github.com/prometheus/prometheus/util/annotations"
)

// LabelValues implements storage.Querier. It only returns values of matching series that have a
// sample in the querier's range.
func (q *Querier) LabelValues(ctx context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return q.labels(hints, func(w *labelCollector) error {
		if len(ms) > 0 {
			return w.addValues(ctx, name, ms)
		}
		values, err := w.Index.SortedLabelValues(ctx, name, nil)
		if err != nil {
			return err
		}
		return w.add(values, func(v string) (bool, error) { return w.anyHasSample(ctx, name, v) })
	})
}

// LabelNames implements storage.Querier. It only returns names of matching series that have a
// sample in the querier's range.
func (q *Querier) LabelNames(ctx context.Context, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return q.labels(hints, func(w *labelCollector) error {
		if len(ms) > 0 {
			return w.addNames(ctx, ms)
		}
		names, err := w.Index.LabelNames(ctx)
		if err != nil {
			return err
		}
		return w.add(names, func(name string) (bool, error) { return w.anyHasSample(ctx, name) })
	})
}

// labels calls gather for each source and returns the sorted union of the collected strings.
func (q *Querier) labels(hints *storage.LabelHints, gather func(*labelCollector) error) ([]string, annotations.Annotations, error) {
	var found []string
	for _, s := range q.Sources {
		w := labelCollector{Source: s, mint: q.MinTime, maxt: q.MaxTime, found: found}
		if err := gather(&w); err != nil {
			return nil, nil, q.Note(err)
		}
		found = w.found
	}
	if hints != nil && hints.Limit > 0 && len(found) > hints.Limit {
		found = found[:hints.Limit]
	}
	return found, nil, nil
}

// labelCollector collects label names or values from the series of one source that have a sample in
// [mint, maxt]. The index alone is not enough, because all samples of a series may be deleted or
// outside the range. Chunks rarely have to be read, though, because a chunk always has samples at
// its min and max times.
type labelCollector struct {
	*Source
	mint, maxt int64
	found      []string // Sorted. Includes the results from earlier sources.
	b          labels.ScratchBuilder
	metas      []chunks.Meta
}

// allInRange reports whether every series is known to have a sample in the range, because the
// source lies entirely within the range and has no deletes.
func (w *labelCollector) allInRange() bool {
	return w.Gone == nil && w.MinTime >= w.mint && w.MaxTime <= w.maxt
}

// indexSuffices reports whether the source is a block whose index alone gives the result. The
// shortcut would save little for a memtable.
func (w *labelCollector) indexSuffices() bool { return w.Mapped && w.allInRange() }

// addValues adds the values that the label name has in the series matching ms.
func (w *labelCollector) addValues(ctx context.Context, name string, ms []*labels.Matcher) error {
	// Clone, because PostingsForMatchers sorts its arguments.
	p, err := tsdb.PostingsForMatchers(ctx, w.Index, slices.Clone(ms)...)
	if err != nil {
		return err
	}
	of := func(ls labels.Labels, found map[string]bool) { found[ls.Get(name)] = true }
	if !w.indexSuffices() {
		return w.addFromSeries(p, of)
	}
	refs, err := index.ExpandPostings(p)
	if err != nil {
		return err
	}
	values, err := w.Index.SortedLabelValues(ctx, name, nil)
	if err != nil {
		return err
	}
	if len(refs) < len(values) {
		return w.addFromSeries(index.NewListPostings(refs), of)
	}
	with := make([]index.Postings, len(values))
	for i, v := range values {
		if with[i], err = w.Index.Postings(ctx, name, v); err != nil {
			return err
		}
	}
	at, err := index.FindIntersectingPostings(index.NewListPostings(refs), with)
	if err != nil {
		return err
	}
	slices.Sort(at)
	found := make([]string, len(at))
	for i, k := range at {
		found[i] = values[k]
	}
	return w.add(found, nil)
}

// addNames adds the label names of the series matching ms.
func (w *labelCollector) addNames(ctx context.Context, ms []*labels.Matcher) error {
	// Clone, because PostingsForMatchers sorts its arguments.
	p, err := tsdb.PostingsForMatchers(ctx, w.Index, slices.Clone(ms)...)
	if err != nil {
		return err
	}
	if !w.indexSuffices() {
		return w.addFromSeries(p, func(ls labels.Labels, found map[string]bool) { ls.Range(func(l labels.Label) { found[l.Name] = true }) })
	}
	names, err := w.Index.LabelNamesFor(ctx, w.withPrefetch(p, false))
	if err != nil {
		return err
	}
	return w.add(names, nil)
}

// addFromSeries adds the strings that of extracts from each series in p that has a sample in the
// range.
func (w *labelCollector) addFromSeries(p index.Postings, of func(labels.Labels, map[string]bool)) error {
	found := map[string]bool{}
	p = w.withPrefetch(p, false)
	for p.Next() {
		has, err := w.hasSample(p.At())
		if err != nil {
			return err
		}
		if has {
			of(w.b.Labels(), found)
		}
	}
	delete(found, "")
	return errors.Join(p.Err(), w.add(slices.Sorted(maps.Keys(found)), nil))
}

// add merges the sorted strings in more into w.found. If has is not nil, it is used to skip strings
// that belong to no series with a sample in the range.
func (w *labelCollector) add(more []string, has func(string) (bool, error)) error {
	all := make([]string, 0, max(len(w.found), len(more)))
	old := w.found
	for _, s := range more {
		for len(old) > 0 && old[0] < s {
			all, old = append(all, old[0]), old[1:]
		}
		if len(old) > 0 && old[0] == s {
			continue
		}
		if has != nil && !w.allInRange() {
			if ok, err := has(s); !ok || err != nil {
				if err != nil {
					return err
				}
				continue
			}
		}
		if w.Mapped {
			s = strings.Clone(s) // The block's index may be unmapped later.
		}
		all = append(all, s)
	}
	w.found = append(all, old...)
	return nil
}

// anyHasSample reports whether a series with the label name has a sample in the range. If values
// are given, the label must have one of them.
func (w *labelCollector) anyHasSample(ctx context.Context, name string, values ...string) (bool, error) {
	p := w.Index.PostingsForAllLabelValues
	if len(values) > 0 {
		p = func(ctx context.Context, name string) index.Postings {
			p, err := w.Index.Postings(ctx, name, values...)
			if err != nil {
				return index.ErrPostings(err)
			}
			return p
		}
	}
	found := p(ctx, name)
	for found.Next() {
		if has, err := w.hasSample(found.At()); has || err != nil {
			return has, err
		}
	}
	return false, found.Err()
}

// hasSample reports whether a series has a sample in the range. It leaves the labels of the series
// in w.b.
func (w *labelCollector) hasSample(ref storage.SeriesRef) (bool, error) {
	err := w.Index.Series(ref, &w.b, &w.metas)
	if errors.Is(err, storage.ErrNotFound) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	var deleted tombstones.Intervals
	if w.Gone != nil {
		if deleted, err = w.Gone(ref, w.b.Labels()); err != nil {
			return false, err
		}
	}
	for _, m := range w.metas {
		if m.MaxTime < w.mint || m.MinTime > w.maxt {
			continue
		}
		if len(deleted) == 0 && (m.MinTime >= w.mint || m.MaxTime <= w.maxt) {
			return true, nil
		}
		if found, err := w.chunkHasSample(m, deleted); found || err != nil {
			return found, err
		}
	}
	return false, nil
}

// chunkHasSample reads a chunk and reports whether it has an undeleted sample in the range.
func (w *labelCollector) chunkHasSample(m chunks.Meta, deleted tombstones.Intervals) (bool, error) {
	c, iterable, err := w.Chunks.ChunkOrIterable(m)
	if err != nil {
		return false, err
	}
	if iterable == nil {
		iterable = c
	}
	it := iterable.Iterator(nil)
	for vt := it.Seek(w.mint); vt != chunkenc.ValNone && it.AtT() <= w.maxt; vt = it.Next() {
		if !(tombstones.Interval{Mint: it.AtT(), Maxt: it.AtT()}).IsSubrange(deleted) {
			return true, nil
		}
	}
	return false, it.Err()
}
