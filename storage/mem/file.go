// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package mem

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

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
const (
	fileVersion       = 1
	sectionHeaderSize = 8
	sectionSeries     = 256
)

var errFile = errors.New("invalid memtable file")

// Mark is a point-in-time snapshot of a Table. It must be released with Release.
type Mark struct {
	t       *Table
	commits uint32
	series  int
}

// markedState is the state of a series' in-order samples when the Mark was taken. It is saved
// before the first later change to the series.
type markedState struct {
	maxt int64
	n    uint8 // Number of samples in the open chunk.
}

// Mark takes a snapshot of the Table for Mark.Write, without copying any samples. It returns nil if
// another Mark has not been released yet. Must be called by the writer.
func (t *Table) Mark() *Mark {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.marked != nil {
		return nil
	}
	t.marked, t.mark = make([]*[pageSize]markedState, len(t.pages)), t.commits
	return &Mark{t, t.commits, t.series}
}

// saveForMark saves the state of a series for the current Mark, if there is one. t.mu must be held.
func (t *Table) saveForMark(ref uint32, had markedState) {
	page, i := int(ref-1)>>pageBits, (ref-1)&(pageSize-1)
	if page >= len(t.marked) {
		return
	}
	if t.marked[page] == nil {
		t.marked[page] = new([pageSize]markedState)
	}
	t.marked[page][i] = had
}

// Release releases the Mark. It must be called exactly once, from any goroutine.
func (m *Mark) Release() {
	m.t.mu.Lock()
	defer m.t.mu.Unlock()
	m.t.marked = nil
}

// Write writes the snapshot to w as a memtable file. It holds the Table's lock for one section at a
// time, so appends can continue. It may be called from any goroutine.
func (m *Mark) Write(ctx context.Context, w io.Writer) error {
	_, err := w.Write([]byte{fileVersion})
	var index encoding.Encbuf
	var data []byte
	for first := 0; first < m.series && err == nil; first += sectionSeries {
		index.B, data = append(index.B[:0], make([]byte, sectionHeaderSize)...), data[:0]
		m.t.mu.RLock()
		for i := first; i < min(first+sectionSeries, m.series) && err == nil; i++ {
			data, err = m.encode(i, &index, data)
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
func (m *Mark) encode(i int, index *encoding.Encbuf, data []byte) ([]byte, error) {
	s := m.t.at(storage.SeriesRef(i + 1))
	var few [4]chunkPrefix
	run := s.appendChunks(few[:0])
	if s.commit > m.commits {
		run = m.t.marked[i>>pageBits][i&(pageSize-1)].truncate(run)
	}
	late, err := s.ooo.chunksAt(m.commits)
	if len(run)+len(late) == 0 {
		return data, err
	}
	record.EncodeLabels(index, s.labels)
	for _, list := range [][]chunkPrefix{run, late} {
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
	return data, err
}

// chunkPrefix is the first n samples of a chunk.
type chunkPrefix struct {
	chunk
	n int
}

// appendChunks appends all chunks of r to out, including the open one.
func (r *run) appendChunks(out []chunkPrefix) []chunkPrefix {
	for _, c := range r.extraOrZero().full {
		out = append(out, chunkPrefix{c, c.samples()})
	}
	if r.n > 0 {
		out = append(out, chunkPrefix{r.current(), int(r.n)})
	}
	return out
}

// truncate removes the samples that were appended after the Mark.
func (m markedState) truncate(all []chunkPrefix) []chunkPrefix {
	for i := range all {
		c := &all[i]
		if c.mint > m.maxt {
			return all[:i]
		}
		if c.maxt > m.maxt {
			c.maxt, c.n = m.maxt, int(m.n)
		}
	}
	return all
}

// chunksAt returns the out-of-order chunks as of the given commit number. l may be nil.
func (l *outOfOrder) chunksAt(commits uint32) (out []chunkPrefix, err error) {
	if l == nil {
		return nil, nil
	}
	have := l.oooSamples
	if l.commit > commits {
		have = l.marked
	}
	more, err := encode(have.samples)
	for _, c := range slices.Concat(have.full, more) {
		out = append(out, chunkPrefix{c, c.samples()})
	}
	return out, err
}

// Read reads a memtable file of the given size in bytes and returns its Table.
func Read(r io.Reader, size int64) (*Table, error) {
	t := New()
	head := make([]byte, sectionHeaderSize)
	if _, err := io.ReadFull(r, head[:1]); err != nil || head[0] != fileVersion {
		return nil, errors.Join(fmt.Errorf("%w: expected format version %d", errFile, fileVersion), err)
	}
	var index []byte
	for size--; size > 0; {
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
		if err := t.readSection(index, data); err != nil {
			return nil, fmt.Errorf("%w: %w", errFile, err)
		}
	}
	return t, nil
}

func (t *Table) readSection(index, data []byte) error {
	d := encoding.Decbuf{B: index}
	dec := record.NewDecoder(nil, nil)
	for d.Len() > 0 && d.Err() == nil {
		s := t.at(t.Add(dec.DecodeLabels(&d)))
		if full := t.readChunks(&d, &data); len(full) > 0 {
			s.ensureExtra().full, s.maxt = full, full[len(full)-1].maxt
		}
		if late := t.readChunks(&d, &data); len(late) > 0 {
			s.ooo = newOutOfOrder(late)
		}
	}
	if len(data) > 0 {
		return errors.Join(d.Err(), fmt.Errorf("%d bytes of chunk data belong to no series", len(data)))
	}
	return d.Err()
}

// readChunks decodes a chunk list from d and consumes the chunks' bytes from the front of data.
func (t *Table) readChunks(d *encoding.Decbuf, data *[]byte) (out []chunk) {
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
	for i := range t.series {
		ref := storage.SeriesRef(i + 1)
		s := t.at(ref)
		s.labels = own(ref, s.labels)
	}
}
