// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/selectorset"
)

const (
	// maxPendingDeletes limits the deletes per block that are not resolved into tombstones yet,
	// because each one slows down queries of the block a little. Above the limit, Delete stalls.
	maxPendingDeletes = 8192
	// maxActiveDeletes is the number of deletes above which the active memtable is frozen, because
	// queries must check each of its series against each of them.
	maxActiveDeletes = 64
	// fewAlternatives is the number of alternatives up to which a Deletion is simple.
	fewAlternatives = 4
)

// Deletion deletes the samples in the closed range [Mint, Maxt] from every series that matches at
// least one of Selectors and none of Except.
type Deletion struct {
	Mint, Maxt int64
	Selectors  [][]*labels.Matcher
	Except     [][]*labels.Matcher

	index func() selectorSets // Set by Indexed.
}

// selectorSets holds the Selectors and Except of a Deletion.
type selectorSets struct{ selectors, except *selectorset.Set }

// isSimple reports whether d has so few alternatives that it is fastest to try each. They are its
// selectors and exceptions, and the branches of their regular expressions.
func (d Deletion) isSimple() bool {
	alternatives := len(d.Selectors) + len(d.Except)
	for _, selector := range slices.Concat(d.Selectors, d.Except) {
		for _, m := range selector {
			alternatives += strings.Count(m.Value, "|")
		}
	}
	return alternatives <= fewAlternatives
}

// Indexed returns a copy of d whose Matches does not slow down with the number of selectors. The
// first call of Matches builds the index. Selectors and Except of the copy must not be changed.
func (d Deletion) Indexed() Deletion {
	if d.index == nil && !d.isSimple() {
		selectors, except := d.Selectors, d.Except
		d.index = sync.OnceValue(func() selectorSets { return selectorSets{selectorset.New(selectors), selectorset.New(except)} })
	}
	return d
}

// overlaps reports whether d overlaps the closed range [mint, maxt].
func (d Deletion) overlaps(mint, maxt int64) bool { return d.Mint <= maxt && mint <= d.Maxt }

// Matches reports whether d applies to the series. To match many series, call Indexed first.
func (d Deletion) Matches(ls labels.Labels) bool {
	if d.index != nil {
		sets := d.index()
		return sets.selectors.Matches(ls) && !sets.except.Matches(ls)
	}
	matches := func(ms []*labels.Matcher) bool {
		return !slices.ContainsFunc(ms, func(m *labels.Matcher) bool { return !m.Matches(ls.Get(m.Name)) })
	}
	return slices.ContainsFunc(d.Selectors, matches) && !slices.ContainsFunc(d.Except, matches)
}

// Postings returns the series of an index to which d applies, regardless of their time range.
func (d Deletion) Postings(ctx context.Context, ir tsdb.IndexReader) index.Postings {
	if len(d.Except) == 0 {
		return postingsForAny(ctx, ir, d.Selectors)
	}
	// Expand the exceptions first. Without would take a failed iterator for an exhausted one, and
	// would return series that must be kept.
	except, err := index.ExpandPostings(postingsForAny(ctx, ir, d.Except))
	if err != nil {
		return index.ErrPostings(err)
	}
	return index.Without(postingsForAny(ctx, ir, d.Selectors), index.NewListPostings(except))
}

// AnyApplies reports whether one of the deletes applies to a series of an index, regardless of its
// time range.
func AnyApplies(ctx context.Context, dels []Deletion, ir tsdb.IndexReader) (bool, error) {
	for _, d := range dels {
		p := d.Postings(ctx, ir)
		if p.Next() || p.Err() != nil {
			return p.Err() == nil, p.Err()
		}
	}
	return false, nil
}

// overlappingDeletes returns the deletes that overlap the closed range [mint, maxt], indexed.
func overlappingDeletes(dels []Deletion, mint, maxt int64) (out []Deletion) {
	for _, d := range dels {
		if d.overlaps(mint, maxt) {
			out = append(out, d.Indexed())
		}
	}
	return out
}

// hides reports whether one of the deletes covers the sample of series ls at time t.
func hides(dels []Deletion, ls labels.Labels, t int64) bool {
	return slices.ContainsFunc(dels, func(d Deletion) bool { return d.overlaps(t, t) && d.Matches(ls) })
}

// DeletedIntervals returns the intervals within the closed range [mint, maxt] that dels delete from
// series ls.
func DeletedIntervals(dels []Deletion, ls labels.Labels, mint, maxt int64) (ivs tombstones.Intervals) {
	for _, d := range dels {
		if d.overlaps(mint, maxt) && d.Matches(ls) {
			ivs = blockfile.AddInterval(ivs, tombstones.Interval{Mint: max(d.Mint, mint), Maxt: min(d.Maxt, maxt)})
		}
	}
	return ivs
}

// Delete removes the samples in the closed range [mint, maxt] from every series that matches at
// least one of the selectors. Samples appended later are not affected, even inside the range.
//
// Delete only records the deletion in memory. Queries filter out the samples from then on, and a
// background goroutine resolves the deletion into tombstones. Delete therefore does not wait for
// disk I/O unless a block has more than maxPendingDeletes unresolved deletes.
//
// Must be called from the apply goroutine.
func (s *Store) Delete(mint, maxt int64, selectors ...[]*labels.Matcher) error {
	return s.DeleteMatching(Deletion{Mint: mint, Maxt: maxt, Selectors: selectors})
}

// DeleteMatching is like Delete, for a deletion that may have exceptions.
func (s *Store) DeleteMatching(d Deletion) error {
	d = d.Indexed()
	s.changes.Begin(ChangeRange{From: d.Mint, To: d.Maxt})
	defer s.changes.End()
	hit, err := s.active.affectedBy(d)
	if err != nil {
		return err
	}
	if hit {
		s.active.deletedSeries.Add(d.Selectors)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if hit {
		s.active.deleteLocked(d)
	}
	for _, m := range s.frozen {
		m.deleteLocked(d)
	}
	for _, b := range s.blocks {
		if d.overlaps(b.MinTime(), b.MaxTime()-1) {
			b.deletes = append(b.deletes, d)
		}
	}
	if s.compactionDeletes != nil {
		*s.compactionDeletes = append(*s.compactionDeletes, d)
	}
	s.metrics.deletes.Inc()
	kick(s.kickResolve)
	return s.stallLocked("Write stall: deletes are arriving faster than they can be resolved into tombstones", func() bool {
		return slices.ContainsFunc(s.blocks, func(b *block) bool { return len(b.deletes) > maxPendingDeletes })
	})
}

// affectedBy reports whether d overlaps the time range of the memtable and matches one of its
// series.
func (m *memtableTier) affectedBy(d Deletion) (bool, error) {
	mint, maxt := m.Bounds()
	if m.Empty() || !d.overlaps(mint, maxt) {
		return false, nil
	}
	if !d.isSimple() { // In the index, each alternative may have to visit every value of a label.
		return m.ContainsSeries(d.Matches), nil
	}
	ir, err := m.Reader(d.Mint, d.Maxt).Index()
	if err != nil {
		return false, err
	}
	defer ir.Close()
	hit, err := AnyApplies(context.Background(), []Deletion{d}, ir)
	if err != nil {
		return false, fmt.Errorf("select series to delete: %w", err)
	}
	return hit, nil
}

// deleteLocked applies d to the samples that the memtable holds now. Running queries are not
// affected, because they keep their own copy of m.deletes.
func (m *memtableTier) deleteLocked(d Deletion) {
	mint, maxt := m.Bounds()
	if d.overlaps(mint, maxt) {
		d.Mint, d.Maxt = max(d.Mint, mint), min(d.Maxt, maxt)
		m.deletes, m.maxDeletedTime = append(m.deletes, d), max(m.maxDeletedTime, d.Maxt)
	}
}

// hides reports whether a new sample would be hidden by one of the memtable's earlier deletes. Must
// be called from the apply goroutine. It needs no lock, because only that goroutine changes the
// deletes of the active memtable.
func (m *memtableTier) hides(ls labels.Labels, t int64) bool {
	return t <= m.maxDeletedTime && m.deletedSeries.Matches(ls) && hides(m.deletes, ls, t)
}
