// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// section is the tag of a section in the state file.
//
// Like an append entry, the file is a sequence of sections, each with a tag (1 byte), a length (4
// bytes, little endian) and the content. It starts with the header and ends with a stateEnd
// section. Large tables are split across several sections.
type section byte

const (
	stateHeader section = 1 // The Header as JSON.
	stateSeries section = 2 // Up to version 5, a batch of series. See readSeries.
	// A batch: a WAL series record, then an exemplar record that refers to it.
	stateExemplars section = 3
	// Encoded as in an append entry. Occurs twice: the old generation, then the young one.
	stateMetadata section = 4
	stateEnd      section = 5 // Holds State.Pushed.
	stateOwner    section = 6 // One Owner. Follows all series.
	stateValues   section = 7 // One key-value pair. See entry.EncodeValues.
	statePairs    section = 8 // A batch of pairs. Follows all series. See putPairs.
	// One element of State.Elections. Follows all series.
	stateElections section = 9
	stateRows      section = 10 // A batch of series without their labels. See putRows.
)

// stateBatch is the maximum number of series, exemplars or pairs in one section.
const stateBatch = 1024

type stateWriter struct {
	w   *bufio.Writer
	crc uint32
	n   int64
	buf []byte
	err error
}

func (w *stateWriter) put(tag section, f func([]byte) []byte) {
	if w.err != nil {
		return
	}
	w.buf = f(append(w.buf[:0], byte(tag), 0, 0, 0, 0))
	binary.LittleEndian.PutUint32(w.buf[1:], uint32(len(w.buf)-5))
	w.write(w.buf)
}

func (w *stateWriter) write(b []byte) {
	if w.err != nil {
		return
	}
	w.crc = crc32.Update(w.crc, durable.Castagnoli, b)
	w.n += int64(len(b))
	_, w.err = w.w.Write(b)
}

// cancelableWriter fails once its context is done.
type cancelableWriter struct {
	ctx context.Context
	w   io.Writer
}

func (c cancelableWriter) Write(b []byte) (int, error) {
	if err := progress.Advance(c.ctx); err != nil {
		return 0, err
	}
	return c.w.Write(b)
}

// WriteContext creates the state file in dir, syncs it, and returns its size and checksum.
func (s *State) WriteContext(ctx context.Context, dir string) (blocks.File, error) {
	f, err := durable.Create(filepath.Join(dir, StateName))
	if err != nil {
		return blocks.File{}, err
	}
	defer f.Discard()
	w := &stateWriter{w: bufio.NewWriterSize(cancelableWriter{ctx, f}, 1<<20)}
	head, err := json.Marshal(s.Header)
	if err != nil {
		return blocks.File{}, err
	}
	w.put(stateHeader, func(b []byte) []byte { return append(b, head...) })
	w.putAllRows(s.SeriesSource)
	w.putAllExemplars(s.AllExemplars())
	old, young := s.AllMetadata().Lists()
	w.putMetadata(old)
	w.putMetadata(young)
	for _, x := range s.Owners {
		w.put(stateOwner, x.encode)
	}
	for _, key := range entry.SortedKeys(s.Values) {
		w.put(stateValues, func(b []byte) []byte { return entry.EncodeValues(map[string][]byte{key: s.Values[key]}, b) })
	}
	for rest := s.Pairs; len(rest) > 0; {
		n := min(stateBatch, len(rest))
		w.put(statePairs, func(b []byte) []byte { return putPairs(b, rest[:n]) })
		rest = rest[n:]
	}
	for _, batch := range s.Elections {
		w.put(stateElections, func(b []byte) []byte { return append(b, batch...) })
	}
	w.put(stateEnd, func(b []byte) []byte { return append(b, s.Pushed...) })
	if w.err == nil {
		w.err = w.w.Flush()
	}
	if w.err == nil {
		w.err = f.Close()
	}
	return blocks.File{Path: StateName, Size: w.n, CRC32C: w.crc}, w.err
}

func (w *stateWriter) putAllRows(source SeriesSource) {
	batch := make([]Series, 0, stateBatch)
	flush := func() {
		w.put(stateRows, func(b []byte) []byte { return putRows(b, batch) })
		batch = batch[:0]
	}
	for s := range source.From(0) {
		batch = append(batch, s)
		if len(batch) == stateBatch {
			flush()
		}
	}
	if len(batch) > 0 {
		flush()
	}
}

// putRows appends the number of series to b, followed by the ID, newest timestamp and kind of each.
// IDs and timestamps are stored as the difference from the previous one.
func putRows(b []byte, ss []Series) []byte {
	b = binary.AppendUvarint(b, uint64(len(ss)))
	var previous Series
	for _, s := range ss {
		b = binary.AppendUvarint(b, s.ID-previous.ID)
		b = binary.AppendVarint(b, s.LastT-previous.LastT)
		b = append(b, s.Kind)
		previous = s
	}
	return b
}

func (w *stateWriter) putAllExemplars(source ExemplarSource) {
	var batch []Exemplar
	left := source.Len()
	for x := range source.All() {
		batch = append(batch, x)
		if left--; left == 0 || len(batch) == stateBatch {
			w.put(stateExemplars, func(b []byte) []byte { return putExemplars(b, batch) })
			batch = batch[:0]
		}
	}
}

func putExemplars(b []byte, xs []Exemplar) []byte {
	var enc record.Encoder
	series, refs, size := make([]record.RefSeries, 0, len(xs)), make([]record.RefExemplar, 0, len(xs)), 0
	for i, x := range xs {
		size += 16 + int(x.Series.ByteSize()) // With room for the ref and the number of labels.
		ref := chunks.HeadSeriesRef(i)
		series = append(series, record.RefSeries{Ref: ref, Labels: x.Series})
		refs = append(refs, record.RefExemplar{Ref: ref, T: x.Ts, V: x.Value, Labels: x.Labels})
	}
	rec := enc.Series(series, make([]byte, 0, size))
	b = binary.AppendUvarint(b, uint64(len(rec)))
	return enc.Exemplars(refs, append(b, rec...))
}

// ReadState reads the state file in dir. The caller must have verified its checksum. Because there
// are many series, they are passed to add one at a time and not stored in the returned State.
func ReadState(dir string, add func(Series)) (*State, error) {
	return StreamState(dir, Sinks{Series: add})
}

// StreamState is like ReadState, but can also pass on the exemplars and the metadata.
func StreamState(dir string, to Sinks) (*State, error) {
	name := filepath.Join(dir, StateName)
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	r := bufio.NewReaderSize(f, 1<<20)
	s := &State{Values: map[string][]byte{}}
	to = to.withDefaults(s)
	to.labels = NewLabelReader(dir)
	defer to.labels.Close()
	var buf []byte
	for {
		var tag section
		if next, _ := r.Peek(1); len(next) == 1 && section(next[0]) == stateMetadata {
			err = readMetadata(r, to.Generation())
		} else if tag, buf, err = readSection(r, buf, math.MaxUint32); err == nil {
			err = s.section(tag, buf, to)
		}
		if err != nil {
			return nil, fmt.Errorf("%w: %s: %w", ErrUnusable, name, err)
		}
		if tag == stateEnd {
			return s, nil
		}
	}
}

// readHeader reads only the header, which is the first section of a state file.
func readHeader(name string) (Header, error) {
	f, err := os.Open(name)
	if err != nil {
		return Header{}, err
	}
	defer f.Close()
	tag, b, err := readSection(bufio.NewReader(f), nil, maxHeader)
	if err == nil && tag != stateHeader {
		err = errors.New("the first section is not a header")
	}
	s := &State{}
	if err == nil {
		err = s.section(tag, b, Sinks{})
	}
	if err != nil {
		return Header{}, fmt.Errorf("%w: %s: %w", ErrUnusable, name, err)
	}
	return s.Header, nil
}

// readSection reads a section of at most limit bytes, reusing buf if it is large enough.
func readSection(r io.Reader, buf []byte, limit uint32) (section, []byte, error) {
	tag, n, err := readSectionHead(r)
	if err != nil {
		return 0, buf, err
	}
	if n > limit {
		return 0, buf, fmt.Errorf("section of %d bytes exceeds the size limit", n)
	}
	buf = slices.Grow(buf[:0], int(n))[:n]
	_, err = io.ReadFull(r, buf)
	return tag, buf, err
}

func readSectionHead(r io.Reader) (tag section, size uint32, err error) {
	var head [5]byte
	_, err = io.ReadFull(r, head[:])
	return section(head[0]), binary.LittleEndian.Uint32(head[1:]), err
}

func (s *State) section(tag section, p []byte, to Sinks) error {
	switch tag {
	case stateHeader:
		return json.Unmarshal(p, &s.Header)
	case stateSeries:
		return readSeries(p, to.Series)
	case stateRows:
		return readRows(p, to)
	case stateExemplars:
		return readExemplars(p, to.Exemplar)
	case statePairs:
		return s.readPairs(p)
	case stateElections:
		s.Elections = append(s.Elections, slices.Clone(p))
		return nil
	case stateEnd:
		s.Pushed = append([]byte(nil), p...)
		return nil
	case stateOwner:
		return s.readOwner(p)
	case stateValues:
		d := encoding.Decbuf{B: p}
		maps.Copy(s.Values, entry.DecodeValues(&d))
		return entry.Done(&d)
	default:
		return entry.ErrSection
	}
}

func readRows(p []byte, to Sinks) (err error) {
	d := encoding.Decbuf{B: p}
	var s Series
	for n := d.Uvarint(); n > 0; n-- {
		s.ID += d.Uvarint64()
		s.LastT += d.Varint64()
		s.Kind = d.Byte()
		if d.Err() != nil {
			break
		}
		if to.labels != nil {
			if s.Labels, err = to.labels.Get(s.ID); err != nil {
				return err
			}
		}
		to.Series(s)
	}
	return entry.Done(&d)
}

func readExemplars(p []byte, add func(Exemplar)) error {
	d := encoding.Decbuf{B: p}
	n := d.Uvarint()
	if d.Err() != nil || n > d.Len() {
		return entry.ErrSection
	}
	dec := record.NewDecoder(nil, nil)
	series, err := dec.Series(d.B[:n], nil)
	if err != nil {
		return err
	}
	refs, err := dec.Exemplars(d.B[n:], nil)
	if err != nil {
		return err
	}
	for _, x := range refs {
		if uint64(x.Ref) >= uint64(len(series)) {
			return entry.ErrSection
		}
		add(Exemplar{series[x.Ref].Labels, exemplar.Exemplar{
			Labels: x.Labels, Value: x.V, Ts: x.T, HasTs: true,
		}})
	}
	return nil
}

func (x Owner) encode(b []byte) []byte {
	b = binary.AppendUvarint(entry.AppendString(b, x.Name), uint64(len(x.Series)))
	last := uint64(0)
	for _, id := range x.Series {
		b = binary.AppendUvarint(b, id-last)
		last = id
	}
	return b
}

func (s *State) readOwner(p []byte) error {
	d := encoding.Decbuf{B: p}
	x, id := Owner{Name: entry.ReadString(&d)}, uint64(0)
	for n := d.Uvarint64(); n > 0 && d.Err() == nil; n-- {
		id += d.Uvarint64()
		x.Series = append(x.Series, id)
	}
	s.Owners = append(s.Owners, x)
	return entry.Done(&d)
}
