// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockfile

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sort"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
)

// valuesPerSpan balances the memory of the first values against the cost of a search.
const valuesPerSpan = 32

// offsetTable is the postings offset table, which has the offset of the postings list of each label
// name and value, in sorted order.
type offsetTable struct {
	spans
	labels map[string]*label
}

// label locates the entries of one label name. They begin a new span.
type label struct {
	firstSpan   int
	firstValues []string // One for each span.
	numValues   int
	// prefixSize is the size of an entry up to its value.
	prefixSize int
}

func (r *varints) offsetEntry() (name, value []byte, offset uint64) {
	r.uvarint() // The number of strings, which is always 2.
	return r.bytes(), r.bytes(), r.uvarint()
}

func (t *offsetTable) load(f File, offset int64) (err error) {
	t.labels = map[string]*label{}
	var current *label
	var prefix string
	numSpans := 0
	t.spans, err = scanTable(f, offset, func(r *varints, _ int64) bool {
		start := r.at
		r.uvarint()
		name, prefixEnd := r.bytes(), r.at
		value := r.bytes()
		r.uvarint()
		if r.failed() {
			return false
		}
		if string(r.b[start:prefixEnd]) != prefix {
			prefix = string(r.b[start:prefixEnd])
			current = &label{firstSpan: numSpans, prefixSize: len(prefix)}
			t.labels[string(name)] = current
		}
		startsSpan := current.numValues%valuesPerSpan == 0
		current.numValues++
		if startsSpan {
			current.firstValues = append(current.firstValues, string(value))
			numSpans++
		}
		return startsSpan
	})
	if err != nil {
		return fmt.Errorf("read postings table: %w", err)
	}
	for _, l := range t.labels {
		l.firstValues = slices.Clone(l.firstValues) // Drops the spare capacity.
	}
	return nil
}

// noLabel stands for a label that no series has.
var noLabel = &label{}

// cursor reads the entries of one label in ascending order.
type cursor struct {
	*label
	index    *Index
	buf      *[]byte
	nextSpan int     // Relative to firstSpan.
	r        varints // The current span.
	// The current entry. The value is only valid until the next span is read.
	value  []byte
	offset int64
	err    error
}

func (x *Index) newCursor(name string, buf *[]byte) cursor {
	l := x.offsets.labels[name]
	if l == nil {
		l = noLabel
	}
	return cursor{label: l, index: x, buf: buf}
}

// readSpan moves before the first entry of the next span, and reports whether there is one.
func (c *cursor) readSpan() bool {
	if c.err != nil || c.nextSpan == len(c.firstValues) {
		return false
	}
	span, err := c.index.offsets.read(c.firstSpan+c.nextSpan, c.buf)
	c.r, c.value, c.err = varints{b: span}, nil, c.index.fail(err)
	c.nextSpan++
	return err == nil
}

// next moves to the next entry of the span, and reports whether there is one.
func (c *cursor) next() bool {
	if !c.r.more() {
		return false
	}
	c.r.at += c.prefixSize
	c.value = c.r.bytes()
	c.offset = int64(c.r.uvarint())
	return true
}

// seek reports whether the label has the value, and moves to it. The values of successive calls must
// not descend.
func (c *cursor) seek(value string) bool {
	later := c.firstValues[c.nextSpan:]
	if len(later) > 0 && later[0] <= value {
		c.nextSpan += sort.Search(len(later), func(i int) bool { return later[i] > value }) - 1
		if !c.readSpan() {
			return false
		}
	}
	for c.value == nil || string(c.value) < value {
		if !c.next() {
			return false
		}
	}
	return string(c.value) == value
}

// LabelValues implements tsdb.IndexReader. The values are sorted.
func (x *Index) LabelValues(ctx context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, error) {
	limit := x.newCursor(name, nil).numValues
	if hints != nil && hints.Limit > 0 {
		limit = min(limit, hints.Limit)
	}
	if len(ms) > 0 {
		values, err := x.matchingValues(ctx, name, ms)
		return values[:min(limit, len(values))], err
	}
	buf := getBuffer()
	defer putBuffer(buf)
	c := x.newCursor(name, buf)
	values := slices.Grow([]string(nil), limit)
	for len(values) < limit && c.readSpan() {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		values = c.appendValues(values, limit-len(values))
	}
	return values, c.err
}

// appendValues consumes the current span, and appends at most n of its values, which share one
// allocation.
func (c *cursor) appendValues(values []string, n int) []string {
	var ends [valuesPerSpan]int
	count, packed := 0, c.r.b[:0] // Overwrites only entries that have been read.
	for ; count < n && c.next(); count++ {
		packed = append(packed, c.value...)
		ends[count] = len(packed)
	}
	text, start := string(packed), 0
	for _, end := range ends[:count] {
		values, start = append(values, text[start:end]), end
	}
	return values
}

func (x *Index) matchingValues(ctx context.Context, name string, ms []*labels.Matcher) ([]string, error) {
	p, err := tsdb.PostingsForMatchers(ctx, x, slices.Clone(ms)...)
	if err != nil {
		return nil, err
	}
	found := map[string]bool{}
	err = x.eachLabelSet(ctx, p, func(ls labels.Labels) { found[strings.Clone(ls.Get(name))] = true })
	delete(found, "")
	return slices.Sorted(maps.Keys(found)), err
}

// SortedLabelValues implements tsdb.IndexReader.
func (x *Index) SortedLabelValues(ctx context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, error) {
	return x.LabelValues(ctx, name, hints, ms...)
}

// LabelNames implements tsdb.IndexReader.
func (x *Index) LabelNames(ctx context.Context, ms ...*labels.Matcher) ([]string, error) {
	if len(ms) > 0 {
		p, err := tsdb.PostingsForMatchers(ctx, x, slices.Clone(ms)...)
		if err != nil {
			return nil, err
		}
		return x.LabelNamesFor(ctx, p)
	}
	names := make([]string, 0, len(x.offsets.labels))
	for name := range x.offsets.labels {
		if name != "" { // The list of all series has no name.
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, nil
}
