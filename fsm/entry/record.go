// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"encoding/binary"

	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/internal/prompatch"
)

// maxLabel is the maximum length of a label name or value. Package labels panics on longer ones.
const maxLabel = 1<<24 - 1

// openRecord returns a scanner for the content of a WAL record, which must have the given type.
func openRecord(rec []byte, want record.Type) (scanner, error) {
	w := scanner{encoding.Decbuf{B: rec}}
	if record.Type(w.Byte()) != want {
		return w, ErrSection
	}
	return w, nil
}

// checkRecord validates a WAL record of series or exemplars before TSDB's decoder sees it. That
// decoder trusts the counts in a record for its allocations and loops. It returns the number of items.
func checkRecord(rec []byte, want record.Type) (items int, err error) {
	w, err := openRecord(rec, want)
	if err != nil || w.Len() == 0 {
		return 0, err
	}
	if want == record.Exemplars {
		w.Skip(16) // The base ref and timestamp.
	}
	for ; w.Len() > 0 && w.Err() == nil; items++ {
		if want == record.Exemplars {
			w.Varint64()
			w.Varint64()
		}
		w.Skip(8) // The ref of a series, or the value of an exemplar.
		w.labels()
	}
	return items, w.Err()
}

// decodeSeries is a faster dec.Series for a record that has passed checkRecord.
func decodeSeries(rec []byte, out []record.RefSeries, dec *record.Decoder) []record.RefSeries {
	w := scanner{encoding.Decbuf{B: rec[1:]}}
	for w.Len() > 0 && w.Err() == nil {
		s := record.RefSeries{Ref: chunks.HeadSeriesRef(w.Be64())}
		start := w.B
		if w.labels() {
			_, countBytes := binary.Uvarint(start)
			s.Labels = prompatch.ShortLabels(start[countBytes : len(start)-w.Len()])
		} else {
			s.Labels = dec.DecodeLabels(&encoding.Decbuf{B: start})
		}
		out = append(out, s)
	}
	return out
}

// labels skips a label set, and reports whether the length of each name and value takes one byte.
func (w *scanner) labels() (allShort bool) {
	allShort = true
	for range 2 * w.count(2) {
		// Nearly all lengths take one byte.
		if b := w.B; len(b) > 0 && b[0] <= prompatch.MaxShortLabel && int(b[0]) < len(b) {
			w.B = b[1+b[0]:]
			continue
		}
		allShort = false
		n := w.count(1)
		if n > maxLabel {
			w.E = encoding.ErrInvalidSize
		}
		w.Skip(n)
	}
	return allShort
}
