// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"encoding/binary"
	"fmt"

	"github.com/prometheus/prometheus/tsdb/encoding"
)

// Start timestamps are stored in a separate section, which is omitted if no sample has one. They
// are in sample order and run-length encoded, because all counters of a process have nearly the
// same start timestamp.
//
// A run of n samples without a start timestamp is the uvarint 2n. A run of n samples with the same
// start timestamp is the uvarint 2n+1, followed by the difference from the previous non-zero start
// timestamp as a varint.

// starts yields a pointer to the start timestamp of each sample, in position order.
func (s *Samples) starts(yield func(*int64) bool) {
	for i := range s.Floats {
		if !yield(&s.Floats[i].ST) {
			return
		}
	}
	for k := range s.Histograms {
		for i := range s.Histograms[k] {
			if !yield(&s.Histograms[k][i].ST) {
				return
			}
		}
		for i := range s.FloatHistograms[k] {
			if !yield(&s.FloatHistograms[k][i].ST) {
				return
			}
		}
	}
}

// hasStarts reports whether any sample has a start timestamp. It runs for every entry, so it avoids
// the starts iterator, which is ten times slower.
func (s *Samples) hasStarts() bool {
	for i := range s.Floats {
		if s.Floats[i].ST != 0 {
			return true
		}
	}
	for k := range s.Histograms {
		for i := range s.Histograms[k] {
			if s.Histograms[k][i].ST != 0 {
				return true
			}
		}
		for i := range s.FloatHistograms[k] {
			if s.FloatHistograms[k][i].ST != 0 {
				return true
			}
		}
	}
	return false
}

func (s *Samples) appendStarts(b []byte) []byte {
	n, now, last := uint64(0), int64(0), int64(0)
	flush := func() {
		switch {
		case n == 0:
		case now == 0:
			b = binary.AppendUvarint(b, 2*n)
		default:
			b = binary.AppendVarint(binary.AppendUvarint(b, 2*n+1), now-last)
			last = now
		}
	}
	for st := range s.starts {
		if *st != now {
			flush()
			n, now = 0, *st
		}
		n++
	}
	flush()
	return b
}

// decodeStarts decodes a start timestamp section into the samples that were already decoded.
func (s *Samples) decodeStarts(p []byte) error {
	d := startDecoder{Decbuf: encoding.Decbuf{B: p}}
	if err := d.fill(s); err != nil {
		return err
	}
	return d.done()
}

// startDecoder reads a start timestamp section.
type startDecoder struct {
	encoding.Decbuf
	n         uint64 // Samples that the current run has left.
	now, last int64
}

// fill gives the next start timestamps to the samples of s.
func (d *startDecoder) fill(s *Samples) error {
	for st := range s.starts {
		if d.n == 0 {
			run := d.Uvarint64()
			d.n, d.now = run/2, 0
			if run%2 == 1 {
				d.last += d.Varint64()
				d.now = d.last
			}
			if d.n == 0 || d.E != nil {
				return fmt.Errorf("%w: fewer start timestamps than samples", ErrFormat)
			}
		}
		*st = d.now
		d.n--
	}
	return nil
}

// done returns an error if the section has further start timestamps.
func (d *startDecoder) done() error {
	if d.n > 0 {
		return fmt.Errorf("%w: %d more start timestamps than samples", ErrFormat, d.n)
	}
	return Done(&d.Decbuf)
}
