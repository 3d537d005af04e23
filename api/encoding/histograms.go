// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package encoding

import (
	"math"

	"github.com/prometheus/prometheus/model/histogram"
)

// histogramWriter encodes native histograms with the same bytes as Prometheus. Two of the three
// numbers of a bucket are its bounds, so it remembers their text by the bucket's index.
type histogramWriter [512]boundsText

type boundsText struct {
	lower, upper uint64 // as bits, which distinguish -0 from 0
	rule         byte
	text         []byte
}

// appendPoint appends a histogram with its timestamp. Empty buckets are omitted.
func (w *histogramWriter) appendPoint(out []byte, t int64, h *histogram.FloatHistogram) []byte {
	out = appendTimestamp(append(out, '['), t)
	out = appendQuotedValue(append(out, `,{"count":`...), h.Count)
	out = appendQuotedValue(append(out, `,"sum":`...), h.Sum)
	before := `,"buckets":[[`
	after := "}]"
	for it := h.AllBucketIterator(); it.Next(); {
		b := it.At()
		if b.Count == 0 {
			continue
		}
		out = w.appendBounds(append(out, before...), b)
		out = appendQuotedValue(out, b.Count)
		before = "],["
		after = "]]}]"
	}
	return append(out, after...)
}

func (w *histogramWriter) appendBounds(out []byte, b histogram.Bucket[float64]) []byte {
	rule := byte('2') // The API's code for the inclusive ends.
	switch {
	case b.LowerInclusive && b.UpperInclusive:
		rule = '3'
	case b.LowerInclusive:
		rule = '1'
	case b.UpperInclusive:
		rule = '0'
	}
	known := &w[uint(b.Index)%uint(len(w))]
	lower, upper := math.Float64bits(b.Lower), math.Float64bits(b.Upper)
	if known.rule != rule || known.lower != lower || known.upper != upper {
		text := append(known.text[:0], rule, ',')
		text = append(appendQuotedValue(text, b.Lower), ',')
		text = append(appendQuotedValue(text, b.Upper), ',')
		*known = boundsText{lower: lower, upper: upper, rule: rule, text: text}
	}
	return append(out, known.text...)
}
