// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockfile

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sort"
	"unsafe"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/index"
)

// A postings list is a record with a count and that many series refs. A query may hold many lists of
// many blocks, so only one span of a long list is in memory at a time.
const (
	minListSpan = 256
	// maxListSpan is the block size of the fastest code in hash/crc32.
	maxListSpan = 4032
	// spansPerList sets the size of a span between those limits.
	spansPerList = 8
)

// Postings implements tsdb.IndexReader. Like TSDB's reader, it sorts values.
func (x *Index) Postings(ctx context.Context, name string, values ...string) (index.Postings, error) {
	tableBuf, listBuf := getBuffer(), getBuffer()
	defer putBuffer(tableBuf)
	defer putBuffer(listBuf)
	slices.Sort(values)
	c := x.newCursor(name, tableBuf)
	var lists []*postings
	for _, value := range values {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if !c.seek(value) {
			continue
		}
		p, err := x.readList(c.offset, listBuf)
		if err != nil {
			return nil, err
		}
		lists = append(lists, p)
	}
	if c.err != nil {
		return nil, c.err
	}
	return index.Merge(ctx, lists...), nil
}

// PostingsForAllLabelValues implements tsdb.IndexReader.
func (x *Index) PostingsForAllLabelValues(ctx context.Context, name string) index.Postings {
	return x.PostingsForLabelMatching(ctx, name, func(string) bool { return true })
}

// PostingsForLabelMatching implements tsdb.IndexReader. match must not retain its argument.
func (x *Index) PostingsForLabelMatching(ctx context.Context, name string, match func(string) bool) index.Postings {
	tableBuf, listBuf := getBuffer(), getBuffer()
	defer putBuffer(tableBuf)
	defer putBuffer(listBuf)
	c := x.newCursor(name, tableBuf)
	var lists []*postings
	for c.readSpan() {
		if err := ctx.Err(); err != nil {
			return index.ErrPostings(err)
		}
		for c.next() {
			if !match(unsafe.String(unsafe.SliceData(c.value), len(c.value))) {
				continue
			}
			p, err := x.readList(c.offset, listBuf)
			if err != nil {
				return index.ErrPostings(err)
			}
			lists = append(lists, p)
		}
	}
	if c.err != nil {
		return index.ErrPostings(c.err)
	}
	return index.Merge(ctx, lists...)
}

// VerifyPostings returns an error if the postings list of a label value is corrupt.
func (x *Index) VerifyPostings(ctx context.Context) error {
	names, err := x.LabelNames(ctx)
	var tableBuf, listBuf []byte
	for _, name := range names {
		c := x.newCursor(name, &tableBuf)
		for err == nil && c.readSpan() {
			for err = ctx.Err(); err == nil && c.next(); {
				_, err = x.readList(c.offset, &listBuf)
			}
		}
		err = cmp.Or(err, c.err)
	}
	return err
}

// FirstPostings returns a function that returns the first series with a value of the label, and the
// number of such series. The values must be passed in ascending order, so that one pass over the table
// finds them all. The function returns zeros if there is no such series, or after an error.
func (x *Index) FirstPostings(name string) func(value string) (storage.SeriesRef, int) {
	c := x.newCursor(name, new([]byte))
	var buf []byte
	return func(value string) (first storage.SeriesRef, count int) {
		if !c.seek(value) {
			return 0, 0
		}
		size, err := x.listSize(c.offset, &buf)
		if err == nil {
			err = verifyInPieces(x.file, c.offset+fieldSize, size, maxListSpan, &buf, func(piece []byte, _ uint32) {
				if count == 0 && size > fieldSize {
					first, count = refAt(piece, 1), int(size/fieldSize)-1
				}
			})
		}
		if x.fail(err) != nil {
			return 0, 0
		}
		return first, count
	}
}

// ValuePostings implements a method of seriesutil.Prober. One pass over the table finds all values.
func (x *Index) ValuePostings(name string) func(value string) index.Postings {
	c := x.newCursor(name, new([]byte))
	var buf []byte
	var short postings
	return func(value string) index.Postings {
		if !c.seek(value) {
			return index.ErrPostings(c.err) // It is empty if the error is nil.
		}
		size, err := x.listSize(c.offset, &buf)
		if err == nil && size <= maxListSpan {
			var body []byte
			body, err = readBody(x.file, c.offset+fieldSize, size, &buf)
			if err == nil {
				short = postings{refs: body[fieldSize:]}
				return &short
			}
		}
		long, err := x.readList(c.offset, &buf) // It also reports any error of a short list.
		if err != nil {
			return index.ErrPostings(err)
		}
		return long
	}
}

func refAt(list []byte, i int) storage.SeriesRef {
	return storage.SeriesRef(binary.BigEndian.Uint32(list[i*fieldSize:]))
}

// listSize returns the size of the body of the postings list at offset.
func (x *Index) listSize(offset int64, buf *[]byte) (int64, error) {
	size, err := readLength(x.file, offset, buf)
	if err == nil && (size == 0 || size%fieldSize != 0) {
		return 0, errSize
	}
	return size, err
}

// readList verifies the postings list at offset, and returns its iterator.
func (x *Index) readList(offset int64, buf *[]byte) (*postings, error) {
	p := &postings{}
	size, err := x.listSize(offset, buf)
	switch {
	case err != nil:
	case size <= minListSpan || x.opts.Remote:
		var body []byte
		body, err = readBody(x.file, offset+fieldSize, size, buf)
		if err == nil {
			p.refs = append(p.few[:0], body[fieldSize:]...)
		}
	default:
		p.long, err = x.scanList(offset+fieldSize, size, buf)
	}
	if err != nil {
		return nil, x.fail(fmt.Errorf("postings list at offset %d: %w", offset, err))
	}
	return p, nil
}

// longList is the part of a postings list that is not in memory.
type longList struct {
	spans
	index    *Index
	lastRefs []storage.SeriesRef // One for each span.
	nextSpan int
	buf      []byte
	err      error
}

func (x *Index) scanList(start, size int64, buf *[]byte) (*longList, error) {
	step := min(max(size/spansPerList/fieldSize*fieldSize, minListSpan), maxListSpan)
	numSpans := size/step + 1
	l := &longList{index: x, lastRefs: make([]storage.SeriesRef, 0, numSpans)}
	l.spans = spans{file: x.file, start: start, bounds: make([]bound, 1, numSpans+1)}
	var end uint32
	return l, verifyInPieces(x.file, start, size, step, buf, func(piece []byte, sum uint32) {
		end += uint32(len(piece))
		l.bounds = append(l.bounds, bound{end, sum})
		l.lastRefs = append(l.lastRefs, refAt(piece, len(piece)/fieldSize-1))
	})
}

// readFrom returns the refs of the next span that reaches ref. It returns none at the end, or after an
// error. l may be nil.
func (l *longList) readFrom(ref storage.SeriesRef) []byte {
	if l == nil || l.err != nil {
		return nil
	}
	skipped, _ := slices.BinarySearch(l.lastRefs[l.nextSpan:], ref)
	l.nextSpan += skipped
	if l.nextSpan == l.count() {
		return nil
	}
	span, err := l.read(l.nextSpan, &l.buf)
	if err == nil && l.nextSpan == 0 {
		span = span[fieldSize:] // The count.
	}
	l.err = l.index.fail(err)
	l.nextSpan++
	return span
}

// postings implements index.Postings.
type postings struct {
	refs    []byte    // The next refs.
	long    *longList // Nil if refs has all of them.
	current uint32
	few     [3 * fieldSize]byte // Saves an allocation for the many lists that are this short.
}

func (p *postings) At() storage.SeriesRef { return storage.SeriesRef(p.current) }

func (p *postings) Next() bool {
	if len(p.refs) == 0 {
		p.refs = p.long.readFrom(0)
	}
	if len(p.refs) == 0 {
		return false
	}
	p.current, p.refs = binary.BigEndian.Uint32(p.refs), p.refs[fieldSize:]
	return true
}

func (p *postings) Seek(ref storage.SeriesRef) bool {
	if p.At() >= ref {
		return true
	}
	if len(p.refs) == 0 || refAt(p.refs, len(p.refs)/fieldSize-1) < ref {
		p.refs = p.long.readFrom(ref)
	}
	skipped := sort.Search(len(p.refs)/fieldSize, func(i int) bool { return refAt(p.refs, i) >= ref })
	p.refs = p.refs[skipped*fieldSize:]
	return p.Next()
}

func (p *postings) Err() error {
	if p.long == nil {
		return nil
	}
	return p.long.err
}
