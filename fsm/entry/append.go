// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"encoding/binary"
	"fmt"
	"iter"
	"log/slog"
	"math"
	"slices"
	"sync"

	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/storage"
)

// section is the tag of a section in the payload of an append entry.
//
// The payload is a sequence of sections. Each consists of a tag (1 byte), a length (4 bytes, little
// endian) and the content. Floats have their own encoding (see appendFloats); series, histograms
// and exemplars are Prometheus WAL records (package tsdb/record). In the sections for known series,
// refs are series IDs. In the sections for fresh series, refs are indexes into the entry's series
// section.
//
// Tags are strictly increasing, so each occurs at most once. The position of a sample
// (fsm.Rejection.Pos) counts through the sample sections in that order.
type section byte

const (
	knownSections  section = 0x10 // Base tag. Add one of the sec constants below.
	seriesSection  section = 0x20
	freshSections  section = 0x20 // Base tag. Add one of the sec constants below.
	metaSection    section = 0x30
	optionsSection section = 0x40
	slotSection    section = 0x50
	replicaSection section = 0x60
	defineSection  section = 0x70 // Append.DefinedAt, as a varint.
)

const (
	secFloats section = iota + 1
	secHistograms
	secFloatHistograms
	secCustomHistograms // Custom buckets have their own record types.
	secCustomFloatHistograms
	secExemplars
	secStarts // Start timestamps of the samples in the preceding sections. See appendStarts.
)

// Indexes into Samples.Histograms and Samples.FloatHistograms. Exponential histograms and those
// with custom buckets have different record types, so they are kept in separate lists.
const (
	native = iota
	custom
)

func histogramList(customBuckets bool) int {
	if customBuckets {
		return custom
	}
	return native
}

// Samples is a set of samples and exemplars that all refer to their series in the same way: either
// by series ID, or by index into Append.Series.
type Samples struct {
	Floats          []record.RefSample
	Histograms      [2][]record.RefHistogramSample // Indexed by native and custom.
	FloatHistograms [2][]record.RefFloatHistogramSample
	Exemplars       []record.RefExemplar
}

// Reset empties s. It keeps the slices that Reuse does, but clears the pointers in them.
func (s *Samples) Reset() {
	clear(s.Exemplars)
	s.Floats, s.Exemplars = Reuse(s.Floats), Reuse(s.Exemplars)
	for i := range s.Histograms {
		clear(s.Histograms[i])
		clear(s.FloatHistograms[i])
		s.Histograms[i], s.FloatHistograms[i] = Reuse(s.Histograms[i]), Reuse(s.FloatHistograms[i])
	}
}

// Len returns the number of samples, not counting exemplars.
func (s *Samples) Len() int {
	n := len(s.Floats)
	for i := range s.Histograms {
		n += len(s.Histograms[i]) + len(s.FloatHistograms[i])
	}
	return n
}

// Add appends a sample to the list for its type.
func (s *Samples) Add(ref chunks.HeadSeriesRef, x storage.Sample) {
	switch {
	case x.H != nil:
		l := &s.Histograms[histogramList(x.H.UsesCustomBuckets())]
		*l = append(*l, record.RefHistogramSample{Ref: ref, ST: x.ST, T: x.T, H: x.H})
	case x.FH != nil:
		l := &s.FloatHistograms[histogramList(x.FH.UsesCustomBuckets())]
		*l = append(*l, record.RefFloatHistogramSample{Ref: ref, ST: x.ST, T: x.T, FH: x.FH})
	default:
		s.Floats = append(s.Floats, record.RefSample{Ref: ref, ST: x.ST, T: x.T, V: x.V})
	}
}

// All iterates over all samples in position order.
func (s *Samples) All() iter.Seq2[chunks.HeadSeriesRef, storage.Sample] {
	return func(yield func(chunks.HeadSeriesRef, storage.Sample) bool) {
		for i := range s.Floats {
			if x := &s.Floats[i]; !yield(x.Ref, storage.Sample{ST: x.ST, T: x.T, V: x.V}) {
				return
			}
		}
		for i := range s.Histograms {
			for _, x := range s.Histograms[i] {
				if !yield(x.Ref, storage.Sample{ST: x.ST, T: x.T, H: x.H}) {
					return
				}
			}
			for _, x := range s.FloatHistograms[i] {
				if !yield(x.Ref, storage.Sample{ST: x.ST, T: x.T, FH: x.FH}) {
					return
				}
			}
		}
	}
}

// TimeRange returns the oldest and the newest timestamp. Without samples, they are math.MaxInt64 and
// storage.NoTime.
func (s *Samples) TimeRange() (mint, maxt int64) {
	mint, maxt = math.MaxInt64, storage.NoTime
	for i := range s.Floats {
		mint, maxt = min(mint, s.Floats[i].T), max(maxt, s.Floats[i].T)
	}
	others := Samples{Histograms: s.Histograms, FloatHistograms: s.FloatHistograms}
	for _, x := range others.All() {
		mint, maxt = min(mint, x.T), max(maxt, x.T)
	}
	return mint, maxt
}

// Append is a decoded append entry. It can be reused for the next entry to avoid allocations.
type Append struct {
	Known, Fresh Samples
	Series       []record.RefSeries
	Metadata     []Metadata
	Claim        WriteOptions
	// Replica is the name of the HA replica that sent the samples, or empty. See package dedup.
	Replica string
	// Defines means that the entry has no samples, and creates its Series for a later entry that
	// would be too large with their labels. DefinedAt precedes the samples of that entry. It needs
	// log format level 21.
	Defines   bool
	DefinedAt int64
}

// Reset empties e, keeping the memory that Reuse does.
func (e *Append) Reset() {
	e.Known.Reset()
	e.Fresh.Reset()
	clear(e.Series)
	clear(e.Metadata)
	e.Series, e.Metadata, e.Claim, e.Replica = Reuse(e.Series), Reuse(e.Metadata), WriteOptions{}, ""
	e.Defines, e.DefinedAt = false, 0
}

// Len returns the number of samples.
func (e *Append) Len() int { return e.Known.Len() + e.Fresh.Len() }

// IsEmpty reports whether the entry has no samples, exemplars, metadata or key-value changes.
func (e *Append) IsEmpty() bool {
	return e.Len()+e.exemplars()+len(e.Metadata)+len(e.Claim.Values) == 0
}

// TimeRange is like Samples.TimeRange, for all samples of the entry.
func (e *Append) TimeRange() (mint, maxt int64) {
	knownMin, knownMax := e.Known.TimeRange()
	freshMin, freshMax := e.Fresh.TimeRange()
	return min(knownMin, freshMin), max(knownMax, freshMax)
}

// OnlyKnownFloats reports whether all samples are floats of known series.
func (e *Append) OnlyKnownFloats() bool { return len(e.Series) == 0 && len(e.Known.Floats) == e.Len() }

func (e *Append) exemplars() int { return len(e.Known.Exemplars) + len(e.Fresh.Exemplars) }

// Mixed reports whether the entry has samples of more than one type.
func (e *Append) Mixed() bool {
	floats, ints := len(e.Known.Floats)+len(e.Fresh.Floats), 0
	for i := range e.Known.Histograms {
		ints += len(e.Known.Histograms[i]) + len(e.Fresh.Histograms[i])
	}
	n := e.Len()
	return n != floats && n != ints && floats+ints > 0
}

// InTimeOrder reports whether no sample is older than one at an earlier position, as in a scrape.
func (e *Append) InTimeOrder() bool {
	newest := int64(math.MinInt64)
	for _, s := range []*Samples{&e.Known, &e.Fresh} {
		for _, x := range s.All() {
			if x.T < newest {
				return false
			}
			newest = x.T
		}
	}
	return true
}

// encodeBuffers holds the scratch buffers of Encode. They are shared, because many entries wait for
// their commit while few are being encoded.
var encodeBuffers = sync.Pool{New: func() any { return new([]byte) }}

// Encode returns e as a log entry.
func (e *Append) Encode() []byte {
	size := 0
	// Preallocate for the labels, which are the largest part of an entry that has any.
	for _, s := range e.Series {
		size += int(s.Labels.ByteSize()) + 16
	}
	buf := encodeBuffers.Get().(*[]byte)
	defer encodeBuffers.Put(buf)
	b := append(slices.Grow((*buf)[:0], size), newEntry(KindAppend)...)
	var enc record.Encoder
	b = e.Known.encode(b, knownSections, &enc)
	b = putSection(b, seriesSection, len(e.Series), func(b []byte) []byte { return enc.Series(e.Series, b) })
	b = e.Fresh.encode(b, freshSections, &enc)
	b = putSection(b, metaSection, len(e.Metadata), func(b []byte) []byte { return encodeMetadata(e.Metadata, b) })
	if !e.Claim.empty() {
		b = putSection(b, optionsSection, 1, e.Claim.encode)
	}
	if e.Claim.Slot.Target != 0 {
		b = putSection(b, slotSection, 1, e.Claim.Slot.encode)
	}
	b = putSection(b, replicaSection, len(e.Replica), func(b []byte) []byte { return append(b, e.Replica...) })
	if e.Defines {
		b = putSection(b, defineSection, 1, func(b []byte) []byte { return binary.AppendVarint(b, e.DefinedAt) })
	}
	b = seal(b)
	*buf = Reuse(b)
	// The proposer retains the result, so return a copy without spare capacity.
	return slices.Clone(b)
}

func (s *Samples) encode(b []byte, base section, enc *record.Encoder) []byte {
	b = putSection(b, base+secFloats, len(s.Floats), func(b []byte) []byte { return appendFloats(b, s.Floats) })
	b = putSection(b, base+secHistograms, len(s.Histograms[native]), func(b []byte) []byte {
		return appendHistograms(b, record.HistogramSamples, s.Histograms[native])
	})
	b = putSection(b, base+secFloatHistograms, len(s.FloatHistograms[native]), func(b []byte) []byte {
		// The leftover result is histograms with custom buckets, and this list has none.
		b, _ = enc.FloatHistogramSamples(s.FloatHistograms[native], b)
		return b
	})
	b = putSection(b, base+secCustomHistograms, len(s.Histograms[custom]), func(b []byte) []byte {
		return appendHistograms(b, record.CustomBucketsHistogramSamples, s.Histograms[custom])
	})
	b = putSection(b, base+secCustomFloatHistograms, len(s.FloatHistograms[custom]), func(b []byte) []byte {
		return enc.CustomBucketsFloatHistogramSamples(s.FloatHistograms[custom], b)
	})
	b = putSection(b, base+secExemplars, len(s.Exemplars), func(b []byte) []byte { return enc.Exemplars(s.Exemplars, b) })
	if s.hasStarts() {
		b = putSection(b, base+secStarts, 1, s.appendStarts)
	}
	return b
}

func putSection(b []byte, tag section, n int, f func([]byte) []byte) []byte {
	if n == 0 {
		return b
	}
	b = append(b, byte(tag), 0, 0, 0, 0)
	at := len(b)
	b = f(b)
	binary.LittleEndian.PutUint32(b[at-4:], uint32(len(b)-at))
	return b
}

// Decode decodes the payload of an append entry into e, reusing its memory.
func (e *Append) Decode(p []byte) error { return e.decode(p, true) }

// Check fails if Decode would, but allocates neither the labels of new series nor all samples of a
// large entry. It uses e as a scratch buffer.
func (e *Append) Check(p []byte) error {
	if len(p) < StreamBytes {
		return e.decode(p, false)
	}
	return e.stream(p, false, func() bool {
		e.Known.recycle()
		e.Fresh.recycle()
		return true
	})
}

func (e *Append) decode(p []byte, withSeries bool) error {
	numSeries, err := e.decodeSections(p, withSeries, nil)
	if err != nil {
		return err
	}
	return e.checkContent(numSeries)
}

// decodeSections returns the number of new series. If deferred is not nil, it gets the sections with
// the samples of e.Known and e.Fresh, which are then not decoded.
func (e *Append) decodeSections(p []byte, withSeries bool, deferred *[2]sampleSections) (numSeries int, err error) {
	e.Reset()
	dec := record.NewDecoder(nil, slog.New(slog.DiscardHandler))
	decodeSamples := func(s *Samples, group int, sec section, rec []byte) error {
		if deferred == nil || sec == secExemplars || sec > secStarts {
			return s.decode(sec, rec, &dec)
		}
		deferred[group][sec] = rec
		return nil
	}
	var last section
	for len(p) > 0 {
		if len(p) < 5 {
			return 0, fmt.Errorf("%w: append has a truncated section header", ErrFormat)
		}
		tag, n := section(p[0]), int(binary.LittleEndian.Uint32(p[1:]))
		if n > len(p)-5 || tag <= last {
			return 0, fmt.Errorf("%w: append section %#x of %d bytes after %#x", ErrFormat, tag, n, last)
		}
		rec := p[5 : 5+n]
		p, last = p[5+n:], tag
		switch {
		case tag == defineSection:
			err = e.decodeDefinition(rec)
		case tag == replicaSection:
			e.Replica = string(rec)
		case tag == slotSection:
			e.Claim.Slot, err = decodeSlot(rec)
		case tag == optionsSection:
			e.Claim, err = decodeWriteOptions(rec)
		case tag == metaSection:
			e.Metadata, err = decodeMetadata(rec, e.Metadata)
		case tag == seriesSection:
			numSeries, err = checkRecord(rec, record.Series)
			if err == nil && withSeries {
				e.Series = decodeSeries(rec, e.Series, &dec)
			}
		case tag > freshSections:
			err = decodeSamples(&e.Fresh, 1, tag-freshSections, rec)
		case tag > knownSections:
			err = decodeSamples(&e.Known, 0, tag-knownSections, rec)
		default:
			err = ErrSection
		}
		if err != nil {
			return 0, fmt.Errorf("%w: append section %#x: %w", ErrFormat, tag, err)
		}
	}
	return numSeries, nil
}

func (e *Append) decodeDefinition(rec []byte) error {
	d := encoding.Decbuf{B: rec}
	e.Defines, e.DefinedAt = true, d.Varint64()
	return Done(&d)
}

// checkContent returns an error if the decoded sections of e contradict each other.
func (e *Append) checkContent(numSeries int) error {
	if e.Defines && !e.IsEmpty() {
		return fmt.Errorf("%w: an entry that defines series has other data", ErrFormat)
	}
	return e.Fresh.checkRefs(numSeries)
}

// checkRefs returns an error if a ref is not a valid index into a list of n series.
func (s *Samples) checkRefs(n int) error {
	bad := func(ref chunks.HeadSeriesRef) error {
		return fmt.Errorf("%w: sample refers to series %d, but the entry has %d series", ErrFormat, ref, n)
	}
	for i := range s.Exemplars {
		if ref := s.Exemplars[i].Ref; uint64(ref) >= uint64(n) {
			return bad(ref)
		}
	}
	for ref := range s.All() {
		if uint64(ref) >= uint64(n) {
			return bad(ref)
		}
	}
	return nil
}

func (s *Samples) decode(sec section, rec []byte, dec *record.Decoder) (err error) {
	switch sec {
	case secFloats:
		s.Floats, err = decodeFloats(rec, s.Floats)
	case secHistograms, secFloatHistograms, secCustomHistograms, secCustomFloatHistograms:
		d := openHistograms(sec, rec)
		for d.more() {
			d.read(s)
		}
		err = d.E
	case secExemplars:
		if _, err = checkRecord(rec, record.Exemplars); err == nil {
			s.Exemplars, err = dec.Exemplars(rec, s.Exemplars)
		}
	case secStarts:
		err = s.decodeStarts(rec)
	default:
		err = ErrSection
	}
	return err
}
