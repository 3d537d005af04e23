// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"slices"

	"github.com/klauspost/compress/s2"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

const (
	// listField is the number of both ReadResponse.Results and QueryResult.Timeseries.
	listField = 1
	// A float of a response takes up to floatReadBytes: in the buffer, in the copy that replaces a
	// full buffer, and compressed. A histogram takes histogramReadCopies times its size in addition.
	floatReadBytes, histogramReadCopies = 72, 4.5
)

func (h *remoteRead) respondWithSamples(ctx context.Context, w http.ResponseWriter, queries []*prompb.Query) error {
	response := &sampleResponse{limit: h.limits.Samples, meter: readbudget.FromContext(ctx).NewMeter(ctx)}
	for _, q := range queries {
		if err := h.addResult(ctx, response, q); err != nil {
			return err
		}
	}
	if s2.MaxEncodedLen(len(response.encoded)) < 0 {
		return httpapi.BadData(s2.ErrTooLarge)
	}
	w.Header().Set("Content-Type", "application/x-protobuf")
	w.Header().Set("Content-Encoding", "snappy")
	_, _ = w.Write(s2.EncodeSnappy(nil, response.encoded)) // It fails only if the client is gone.
	return nil
}

func (h *remoteRead) addResult(ctx context.Context, response *sampleResponse, q *prompb.Query) error {
	matchers, err := remote.FromLabelMatchers(q.Matchers)
	if err != nil {
		return err
	}
	source, err := h.source.Querier(q.StartTimestampMs, q.EndTimestampMs)
	if err != nil {
		return err
	}
	defer source.Close()
	set := source.Select(ctx, false, readHints(q.Hints), matchers...)
	err = response.addResult(set)
	h.logWarnings(set.Warnings())
	return err
}

// sampleResponse encodes a prompb.ReadResponse one series at a time.
type sampleResponse struct {
	limit   int // Of the samples of each result, or 0.
	meter   *readbudget.Meter
	encoded []byte

	samples  int // Of the current result.
	series   prompb.TimeSeries
	it       chunkenc.Iterator
	single   seriesutil.Single
	measured histogram.FloatHistogram // Only this type reports its size.
}

func (r *sampleResponse) addResult(set storage.SeriesSet) error {
	start := len(r.encoded)
	for r.samples = 0; set.Next(); {
		if err := r.readSeries(set.At()); err != nil {
			return err
		}
		if err := r.encodeSeries(); err != nil {
			return err
		}
	}
	r.encoded = slices.Insert(r.encoded, start, appendListHeader(nil, len(r.encoded)-start)...)
	return set.Err()
}

// readSeries sets r.series, and reserves the memory for its samples.
func (r *sampleResponse) readSeries(series storage.Series) error {
	s := &r.series
	s.Labels, s.Samples, s.Histograms = prompb.FromLabels(series.Labels(), s.Labels), s.Samples[:0], s.Histograms[:0]
	r.it = series.Iterator(r.it)
	for kind := r.it.Next(); kind != chunkenc.ValNone; kind = r.it.Next() {
		count, histogramBytes := 1, 0.0
		switch kind {
		case chunkenc.ValHistogram:
			t, h := r.it.AtHistogram(nil)
			s.Histograms = append(s.Histograms, prompb.FromIntHistogram(t, h))
			histogramBytes = float64(h.ToFloat(&r.measured).Size())
		case chunkenc.ValFloatHistogram:
			t, h := r.it.AtFloatHistogram(nil)
			s.Histograms = append(s.Histograms, prompb.FromFloatHistogram(t, h))
			histogramBytes = float64(h.Size())
		default:
			times, values := r.single.Batch(r.it, math.MaxInt64)
			for i, t := range times {
				s.Samples = append(s.Samples, prompb.Sample{Timestamp: t, Value: values[i]})
			}
			count = len(times)
		}
		r.samples += count
		if r.limit > 0 && r.samples > r.limit {
			return httpapi.BadData(fmt.Errorf("exceeded sample limit (%d)", r.limit))
		}
		if err := r.meter.Charge(int64(count*floatReadBytes) + int64(histogramBytes*histogramReadCopies)); err != nil {
			return err
		}
	}
	return r.it.Err()
}

func (r *sampleResponse) encodeSeries() error {
	size := r.series.Size()
	b := appendListHeader(r.encoded, size)
	if cap(b)-len(b) < size { // append would grow a large buffer by only a quarter.
		b = slices.Grow(b, max(size, len(b)))
	}
	r.encoded = b[:len(b)+size]
	_, err := r.series.MarshalToSizedBuffer(r.encoded[len(b):])
	return err
}

func appendListHeader(b []byte, size int) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, listField, protowire.BytesType), uint64(size))
}
