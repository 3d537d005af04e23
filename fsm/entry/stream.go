// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"errors"
	"fmt"

	"github.com/prometheus/prometheus/tsdb/encoding"
)

// A scrape may be far larger than MaxDecodedBytes. Only Apply needs all of its samples at once, so
// the other readers decode them piece by piece, and their number does not multiply the memory.

const (
	// StreamBytes is the size of a payload from which it is worth decoding in pieces.
	StreamBytes = 64 << 10
	// pieceBytes is the decoded size of a piece.
	pieceBytes = 512 << 10
)

// errStopped ends a stream whose reader wants no further pieces.
var errStopped = errors.New("stopped")

// sampleSections holds the undecoded sections of a Samples, indexed by the sec constants.
type sampleSections [secStarts + 1][]byte

// Stream is like Decode, but calls yield for each piece of the samples, in order of position, until
// it returns false. During a call, e has only the samples of that piece, and all of its other fields.
// The exemplars are in the last piece. An error may follow some of the pieces.
func (e *Append) Stream(p []byte, yield func() bool) error { return e.stream(p, true, yield) }

func (e *Append) stream(p []byte, withSeries bool, yield func() bool) error {
	var sections [2]sampleSections
	numSeries, err := e.decodeSections(p, withSeries, &sections)
	if err != nil {
		return err
	}
	knownExemplars, freshExemplars := e.Known.Exemplars, e.Fresh.Exemplars
	e.Known.Exemplars, e.Fresh.Exemplars = nil, nil
	emit := func() error {
		if err := e.checkContent(numSeries); err != nil {
			return err
		}
		if !yield() {
			return errStopped
		}
		e.Known.Reset()
		e.Fresh.Reset()
		return nil
	}
	err = e.Known.stream(&sections[0], emit)
	if err == nil {
		err = e.Fresh.stream(&sections[1], emit)
	}
	if err == nil {
		e.Known.Exemplars, e.Fresh.Exemplars = knownExemplars, freshExemplars
		err = emit()
	}
	switch {
	case err == nil, errors.Is(err, errStopped):
		return nil
	case errors.Is(err, ErrFormat):
		return err
	}
	return fmt.Errorf("%w: samples of an append: %w", ErrFormat, err)
}

// stream decodes sections into s, and calls emit for each piece, which must empty s.
func (s *Samples) stream(sections *sampleSections, emit func() error) error {
	starts := startDecoder{Decbuf: encoding.Decbuf{B: sections[secStarts]}}
	endPiece := func() error {
		if sections[secStarts] != nil {
			if err := starts.fill(s); err != nil {
				return err
			}
		}
		return emit()
	}
	if sections[secFloats] != nil {
		if err := s.streamFloats(sections[secFloats], endPiece); err != nil {
			return err
		}
	}
	for sec := secHistograms; sec <= secCustomFloatHistograms; sec++ {
		if sections[sec] == nil {
			continue
		}
		if err := s.streamHistograms(sec, sections[sec], endPiece); err != nil {
			return err
		}
	}
	return starts.done()
}

func (s *Samples) streamFloats(p []byte, endPiece func() error) error {
	d, err := openFloats(p)
	for more := true; more && err == nil; more = d.left > 0 {
		s.Floats, err = d.read(s.Floats, min(d.left, pieceBytes/floatBytes))
		if err == nil {
			err = endPiece()
		}
	}
	return err
}

func (s *Samples) streamHistograms(sec section, rec []byte, endPiece func() error) error {
	d := openHistograms(sec, rec)
	for size := 0; d.more(); {
		size += DecodedBytes(d.read(s))
		if d.E == nil && (size >= pieceBytes || !d.more()) {
			if err := endPiece(); err != nil {
				return err
			}
			size = 0
		}
	}
	return d.E
}
