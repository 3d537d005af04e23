// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/record"
)

// A memtable file holds the samples of a Table in their in-memory format. It is much cheaper to
// write than a block, because nothing is sorted, and much cheaper to read than replaying the
// appends.
//
// The file starts with one byte for the format version. A sequence of sections follows, each
// covering up to sectionSeries series:
//
//   - the length of the index and the length of the chunk data, 4 bytes each, big endian
//   - the index: for each series, its labels encoded as in TSDB's WAL, then the list of in-order
//     chunks in time order, then the list of out-of-order chunks
//   - the chunk data, concatenated in the order of the index
//
// A chunk list starts with its length (uvarint). For each chunk it holds the encoding (1 byte), the
// first timestamp (varint), the difference between the last and first timestamps (uvarint), and the
// size in bytes (uvarint). The file contains no checksum.
//
// Version 2 refers to labels that are stored elsewhere. Each series starts with its ID minus the
// previous ID in the section (varint). Only if that is 0, the series has no ID and its labels follow.
const (
	fileVersion        = 1
	fileVersionWithIDs = 2
	sectionHeaderSize  = 8
	sectionSeries      = 256
)

var errFile = errors.New("invalid memtable file")

// Write writes the snapshot to w as a memtable file. It holds the Table's lock for one section at a
// time, so appends can continue. It may be called from any goroutine.
func (m *Mark) Write(ctx context.Context, w io.Writer) error {
	if _, err := w.Write([]byte{fileVersion}); err != nil {
		return err
	}
	return m.AppendTo(ctx, w)
}

// WriteWithIDs is like Write, but replaces each label set with the ID that idOf returns, unless that
// is 0. Reading the file requires ReadOptions.LabelsOf.
func (m *Mark) WriteWithIDs(ctx context.Context, w io.Writer, idOf func(labels.Labels) uint64) error {
	if _, err := w.Write([]byte{fileVersionWithIDs}); err != nil {
		return err
	}
	return m.writeSections(ctx, w, idOf)
}

// AppendTo is like Write, but continues a file that another Mark has begun with other series.
func (m *Mark) AppendTo(ctx context.Context, w io.Writer) error { return m.writeSections(ctx, w, nil) }

// sectionIndex builds the index of a section.
type sectionIndex struct {
	encoding.Encbuf
	withIDs bool
	lastID  uint64
}

func (x *sectionIndex) putSeries(id uint64, ls labels.Labels) {
	if id != 0 && id != x.lastID {
		x.PutVarint64(int64(id - x.lastID))
		x.lastID = id
		return
	}
	if x.withIDs {
		x.PutVarint64(0)
	}
	record.EncodeLabels(&x.Encbuf, ls)
}

func (m *Mark) writeSections(ctx context.Context, w io.Writer, idOf func(labels.Labels) uint64) (err error) {
	index := sectionIndex{withIDs: idOf != nil}
	sets := m.t.labelSets()
	var ids [sectionSeries]uint64
	var data []byte
	for first := 0; first < m.series && err == nil; first += sectionSeries {
		n := min(sectionSeries, m.series-first)
		index.B, data = append(index.B[:0], make([]byte, sectionHeaderSize)...), data[:0]
		index.lastID = 0
		if idOf != nil { // It is called without the lock, because it may take locks of its own.
			for i := range n {
				ids[i] = idOf(sets.at(first + i))
			}
		}
		m.t.mu.RLock()
		for i := range n {
			data = m.encode(first+i, ids[i], &index, data)
		}
		m.t.mu.RUnlock()
		binary.BigEndian.PutUint32(index.B, uint32(len(index.B)-sectionHeaderSize))
		binary.BigEndian.PutUint32(index.B[4:], uint32(len(data)))
		for _, b := range [][]byte{index.B, data} {
			if err == nil {
				_, err = w.Write(b)
			}
		}
		err = errors.Join(err, ctx.Err())
	}
	return err
}

// encode appends the series with the zero-based index i, as of the Mark, to index and data. It
// skips a series that had no samples.
func (m *Mark) encode(i int, id uint64, index *sectionIndex, data []byte) []byte {
	s := m.t.at(storage.SeriesRef(i + 1))
	var buf [4]chunkPrefix
	run := s.appendChunks(buf[:0])
	if s.commit > m.commits {
		run = m.t.marked[i>>pageBits][i&(pageSize-1)].truncate(run)
	}
	ooo := m.outOfOrderChunks(s.ooo)
	if len(run)+len(ooo) == 0 {
		return data
	}
	index.putSeries(id, s.labels)
	for _, list := range [][]chunkPrefix{run, ooo} {
		index.PutUvarint(len(list))
		for _, c := range list {
			index.PutByte(byte(c.encoding))
			index.PutVarint64(c.mint)
			index.PutUvarint64(uint64(c.maxt - c.mint))
			index.PutUvarint(len(c.data))
			data = append(data, c.data...)
			setSamples(data[len(data)-len(c.data):], c.n)
		}
	}
	return data
}

// ReadOptions limit the memory that reading a memtable file needs.
type ReadOptions struct {
	// Intern, if set, replaces each label set with an equal one, so that label sets which the caller
	// already has are never in memory twice.
	Intern func(labels.Labels) labels.Labels
	// LabelsOf returns the labels for an ID that Mark.WriteWithIDs has written. If they are empty, the
	// series is skipped.
	LabelsOf func(id uint64) (labels.Labels, error)
	// Spill, if set, receives the Table whenever its series exceed MaxBytes. Reading then continues
	// with an empty Table. Each series is in exactly one Table.
	Spill    func(*Table) error
	MaxBytes int64
}

// ReadWithOptions reads a memtable file of the given size in bytes. It returns the last Table, which
// is not passed to o.Spill.
func ReadWithOptions(r io.Reader, size int64, o ReadOptions) (*Table, error) {
	t := New()
	head := make([]byte, sectionHeaderSize)
	if _, err := io.ReadFull(r, head[:1]); err != nil || head[0] < fileVersion || head[0] > fileVersionWithIDs {
		return nil, errors.Join(fmt.Errorf("%w: expected format version %d or %d", errFile, fileVersion, fileVersionWithIDs), err)
	}
	withIDs := head[0] == fileVersionWithIDs
	if o.LabelsOf == nil {
		o.LabelsOf = func(id uint64) (labels.Labels, error) {
			return labels.EmptyLabels(), fmt.Errorf("the labels of series %d are stored elsewhere", id)
		}
	}
	var index []byte
	for size--; size > 0; {
		// The usage counts only what a chunk has beyond its initial size, and a loaded one can be smaller.
		held := t.usage.Samples() + int64(t.numSeries())*(int64(unsafe.Sizeof(series{}))+initialChunkBytes)
		if o.Spill != nil && held > o.MaxBytes {
			if err := o.Spill(t); err != nil {
				return nil, err
			}
			t = New()
		}
		if _, err := io.ReadFull(r, head); err != nil {
			return nil, fmt.Errorf("%w: %w", errFile, err)
		}
		n, m := int64(binary.BigEndian.Uint32(head)), int64(binary.BigEndian.Uint32(head[4:]))
		if size -= sectionHeaderSize + n + m; size < 0 {
			return nil, fmt.Errorf("%w: file is truncated", errFile)
		}
		index = slices.Grow(index[:0], int(n))[:n]
		data := make([]byte, m) // Not reused, because the chunks keep pointing into it.
		for _, b := range [][]byte{index, data} {
			if _, err := io.ReadFull(r, b); err != nil {
				return nil, fmt.Errorf("%w: %w", errFile, err)
			}
		}
		if err := t.readSection(index, data, withIDs, o); err != nil {
			return nil, fmt.Errorf("%w: %w", errFile, err)
		}
	}
	return t, nil
}

func (t *Table) readSection(index, data []byte, withIDs bool, o ReadOptions) (err error) {
	d := encoding.Decbuf{B: index}
	dec := record.NewDecoder(nil, nil)
	var id uint64
	var inOrder []chunk
	for d.Len() > 0 && d.Err() == nil {
		var delta int64
		if withIDs {
			delta = d.Varint64()
		}
		var ls labels.Labels
		if delta == 0 {
			ls = dec.DecodeLabels(&d)
			if o.Intern != nil {
				ls = o.Intern(ls)
			}
		} else {
			id += uint64(delta)
			if ls, err = o.LabelsOf(id); err != nil {
				return err
			}
			if ls.IsEmpty() {
				skipChunks(&d, &data)
				continue
			}
		}
		s := t.at(t.Add(ls))
		inOrder = t.readChunks(inOrder[:0], &d, &data)
		if len(inOrder) > 0 {
			s.load(inOrder)
			account := &t.usage.Floats
			if !chunkenc.CompatibleValues(inOrder[0].encoding, chunkenc.EncXOR) {
				account = &t.usage.Histograms
			}
			*account += t.settle(&s.run, footprint{bytes: initialChunkBytes})
		}
		if ooo := t.readChunks(nil, &d, &data); len(ooo) > 0 {
			s.ooo = newOutOfOrder(ooo)
			t.usage.OutOfOrder += int64(unsafe.Sizeof(*s.ooo)) + t.settle(&s.ooo.run, footprint{})
		}
	}
	if len(data) > 0 {
		return errors.Join(d.Err(), fmt.Errorf("%d bytes of chunk data belong to no series", len(data)))
	}
	return d.Err()
}

// skipChunks consumes both chunk lists of a series.
func skipChunks(d *encoding.Decbuf, data *[]byte) {
	var discarded Table
	discarded.readChunks(nil, d, data)
	discarded.readChunks(nil, d, data)
}

// readChunks appends a chunk list from d to out, and consumes the chunks' bytes from the front of
// data.
func (t *Table) readChunks(out []chunk, d *encoding.Decbuf, data *[]byte) []chunk {
	for n := d.Uvarint(); n > 0 && d.Err() == nil; n-- {
		c := chunk{encoding: chunkenc.Encoding(d.Byte()), mint: d.Varint64()}
		c.maxt = c.mint + int64(d.Uvarint64())
		size := d.Uvarint()
		if size < 2 || size > len(*data) || c.maxt < c.mint {
			d.E = encoding.ErrInvalidSize
			return nil
		}
		c.data, *data = (*data)[:size:size], (*data)[size:]
		out = append(out, c)
		t.chunks++
		t.samples += int64(c.samples())
		t.mint, t.maxt = min(t.mint, c.mint), max(t.maxt, c.maxt)
	}
	return out
}

// Share replaces the labels of each series with the equal label set that own returns, so that the
// Table and the caller share one copy in memory. It must be called before any other goroutine uses
// the Table.
func (t *Table) Share(own func(storage.SeriesRef, labels.Labels) labels.Labels) {
	for i := range t.numSeries() {
		ref := storage.SeriesRef(i + 1)
		s := t.at(ref)
		s.labels = own(ref, s.labels)
	}
}
