// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"cmp"
	"math"
	"slices"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/index"
)

const (
	stringBytes = 16
	refBytes    = 8
	// cursorBytes is the size of a cursor and its postings iterator.
	cursorBytes = 112
	// unreservedValues is the number of values that are listed before their memory is reserved,
	// because an index does not say how many values a label has.
	unreservedValues = 256 << 10
	// seriesPerCursor is the number of series that cost as much to decode as one cursor.
	seriesPerCursor = 3
)

// labelSearch is the part of a LabelLookup that reads one source.
type labelSearch struct {
	indexScan
	result   *labelResult
	reserved int64 // Bytes that are only needed during the search.

	// The matching series are those in matched, followed by those in unread.
	matched   []storage.SeriesRef
	unread    index.Postings // Nil if matched is complete.
	evaluated bool           // Whether the two fields above are set.
	consumed  bool           // Whether a pass has skipped a part of unread.
	// after excludes the series up to this ref from the matching ones.
	after storage.SeriesRef
}

func (s *labelSearch) reserve(count, size int) error {
	bytes := int64(count) * int64(size)
	s.reserved += bytes
	return s.result.reserve(bytes)
}

func (s *labelSearch) release() { s.result.release(s.reserved) }

// listValues returns the first n values of a label. Their order is stable even if it is not sorted.
func (s *labelSearch) listValues(name string, n int, sorted bool) ([]string, error) {
	list := s.Index.LabelValues
	if sorted || s.Mapped {
		list = s.Index.SortedLabelValues
	}
	for size := min(n, unreservedValues); ; size = min(n, 4*size) {
		if size > unreservedValues {
			if err := s.reserve(size, stringBytes); err != nil {
				return nil, err
			}
		}
		values, err := list(s.ctx, name, &storage.LabelHints{Limit: size, LimitSmallest: sorted || s.Mapped})
		if err != nil {
			return nil, err
		}
		if len(values) < size || size == n {
			return values, cmp.Or(s.reserve(min(len(values), unreservedValues), stringBytes), s.reserveText(values))
		}
	}
}

// reserveText reserves the memory of the values, unless the source holds them anyway.
func (s *labelSearch) reserveText(values []string) error {
	if !s.Mapped {
		return nil
	}
	size := 0
	for _, v := range values {
		size += len(v)
	}
	return s.reserve(size, 1)
}

// match prepares s.matched and s.unread for a pass over the matching series, and reads at least n of
// them into s.matched if there are that many.
func (s *labelSearch) match(n int) (err error) {
	switch {
	case s.evaluated && (s.unread == nil || !s.consumed):
		return s.readMatches(n)
	case s.evaluated: // Make this evaluation the last one.
		n = math.MaxInt
	}
	if s.unread, err = s.matchingPostings(); err != nil {
		return err
	}
	s.matched, s.evaluated = s.matched[:0], true
	if s.after > 0 {
		if !s.unread.Seek(s.after + 1) {
			err, s.unread = s.unread.Err(), nil
			return err
		}
		s.matched = append(s.matched, s.unread.At())
	}
	return s.readMatches(n)
}

// readMatches moves series from s.unread to s.matched until that has at least n.
func (s *labelSearch) readMatches(n int) error {
	for s.unread != nil && len(s.matched) < n {
		if !s.unread.Next() {
			err := s.unread.Err()
			s.unread = nil
			return err
		}
		if len(s.matched) == cap(s.matched) {
			more := max(len(s.matched), 64)
			if err := s.reserve(more, refBytes); err != nil {
				return err
			}
			s.matched = slices.Grow(s.matched, more)
		}
		s.matched = append(s.matched, s.unread.At())
		if err := s.step(1); err != nil {
			return err
		}
	}
	return nil
}

// cursor is a position in the postings of one label value.
type cursor struct {
	at       storage.SeriesRef
	postings index.Postings
	present  *bool // Set once a matching series with a sample is found. May be shared.
}

// appendCursors appends a cursor for each value whose flag is not set yet.
func (s *labelSearch) appendCursors(all []cursor, name string, values []string, flag func(i int) *bool) ([]cursor, error) {
	for i := range values {
		if *flag(i) {
			continue
		}
		if len(all) == cap(all) {
			more := min(max(len(all), yieldInterval), len(values)-i)
			if err := s.reserve(more, cursorBytes); err != nil {
				return nil, err
			}
			all = slices.Grow(all, more)
		}
		p, err := s.Index.Postings(s.ctx, name, values[i:i+1]...)
		if err != nil {
			return nil, err
		}
		if p.Next() {
			all = append(all, cursor{p.At(), p, flag(i)})
		}
		if err := cmp.Or(p.Err(), s.step(1)); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// intersect advances each cursor to its first matching series with a sample, and sets its flag if
// there is one. All cursors advance together, so the index is read once and in order.
func (s *labelSearch) intersect(cursors cursorHeap) error {
	matching, err := s.matchingParts()
	if err != nil {
		return err
	}
	for i := len(cursors)/2 - 1; i >= 0; i-- {
		cursors.down(i)
	}
	for len(cursors) > 0 {
		c := &cursors[0]
		next := c.at
		if len(s.matchers) > 0 {
			for !matching[0].Seek(c.at) {
				if err := matching[0].Err(); err != nil || len(matching) == 1 {
					return err
				}
				matching = matching[1:]
			}
			next = matching[0].At()
		}
		if next == c.at && !*c.present {
			if *c.present, err = s.hasSample(c.at); err != nil {
				return err
			}
			next++
		}
		if err := cmp.Or(cursors.advance(next), s.step(1)); err != nil {
			return err
		}
	}
	return nil
}

// matchingParts returns the matching series as consecutive postings.
func (s *labelSearch) matchingParts() ([]index.Postings, error) {
	if s.Ahead != nil && !s.allInRange() { // The index entries will be read.
		if err := s.readMatches(math.MaxInt); err != nil {
			return nil, err
		}
		return []index.Postings{s.prefetched(s.matched)}, nil
	}
	s.consumed = true
	return []index.Postings{index.NewListPostings(s.matched), cmp.Or(s.unread, index.EmptyPostings())}, nil
}

func (s *labelSearch) prefetched(refs []storage.SeriesRef) index.Postings {
	return s.withPrefetch(index.NewListPostings(refs), false)
}

// cursorHeap is a min-heap by position.
type cursorHeap []cursor

// advance moves the first cursor to ref or beyond, or removes it if it is finished.
func (h *cursorHeap) advance(ref storage.SeriesRef) (err error) {
	c, last := &(*h)[0], len(*h)-1
	if !*c.present && c.postings.Seek(ref) {
		c.at = c.postings.At()
	} else {
		err = c.postings.Err()
		*c, *h = (*h)[last], (*h)[:last]
	}
	h.down(0)
	return err
}

func (h *cursorHeap) down(i int) {
	all := *h
	for child := 2*i + 1; child < len(all); i, child = child, 2*child+1 {
		if child+1 < len(all) && all[child+1].at < all[child].at {
			child++
		}
		if all[i].at <= all[child].at {
			return
		}
		all[i], all[child] = all[child], all[i]
	}
}

// keepPresent filters all in place.
func keepPresent(all []string, present []bool) []string {
	out := all[:0]
	for i, s := range all {
		if present[i] {
			out = append(out, s)
		}
	}
	return out
}
