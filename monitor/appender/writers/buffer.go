// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package writers

import (
	"cmp"
	"math"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	own "github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// buffer holds the decoded samples of one series, and implements chunkenc.Iterator for them.
// It clears counter reset hints, because they do not hold once samples are added or removed.
type buffer struct {
	samples []own.Sample
	at      int
	err     error
	decoder chunkenc.Iterator // Reused for the next series.
}

// load replaces the samples with those of s in a closed range. s may be nil.
func (b *buffer) load(s storage.Series, mint, maxt int64) {
	b.samples, b.at, b.err = b.samples[:0], -1, nil
	if s == nil {
		return
	}
	b.decoder = s.Iterator(b.decoder)
	for kind := b.decoder.Seek(mint); kind != chunkenc.ValNone && b.decoder.AtT() <= maxt; kind = b.decoder.Next() {
		b.samples = append(b.samples, own.SampleAt(b.decoder, kind))
	}
	b.err = b.decoder.Err()
}

func (b *buffer) Next() chunkenc.ValueType {
	b.at++
	return b.Seek(math.MinInt64)
}

func (b *buffer) Seek(t int64) chunkenc.ValueType {
	for b.at = max(b.at, 0); b.at < len(b.samples) && b.err == nil; b.at++ {
		switch x := &b.samples[b.at]; {
		case x.T < t:
		case x.H != nil:
			return chunkenc.ValHistogram
		case x.FH != nil:
			return chunkenc.ValFloatHistogram
		default:
			return chunkenc.ValFloat
		}
	}
	return chunkenc.ValNone
}

func (b *buffer) At() (int64, float64) { return b.AtT(), b.samples[b.at].V }
func (b *buffer) AtT() int64           { return b.samples[b.at].T }
func (b *buffer) AtST() int64          { return b.samples[b.at].ST }
func (b *buffer) Err() error           { return b.err }

func (b *buffer) AtHistogram(h *histogram.Histogram) (int64, *histogram.Histogram) {
	h = cmp.Or(h, &histogram.Histogram{})
	b.samples[b.at].H.CopyTo(h)
	h.CounterResetHint = seriesutil.ResetHint(h.CounterResetHint, false)
	return b.AtT(), h
}

func (b *buffer) AtFloatHistogram(h *histogram.FloatHistogram) (int64, *histogram.FloatHistogram) {
	if x := b.samples[b.at]; x.H != nil {
		h = x.H.ToFloat(h)
	} else {
		h = cmp.Or(h, &histogram.FloatHistogram{})
		x.FH.CopyTo(h)
	}
	h.CounterResetHint = seriesutil.ResetHint(h.CounterResetHint, false)
	return b.AtT(), h
}
