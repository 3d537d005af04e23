// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"errors"
	"fmt"

	"github.com/prometheus/prometheus/model/histogram"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/fsm/entry"
	own "github.com/deucaliondb/deucalion/storage"
)

// addItems passes the buffered items of the current series to the sink. If the series was rejected
// (!ok), it only checks that they are well-formed. The field numbers of histograms and exemplars
// are swapped between the two versions.
func (d *decoder) addItems(v2, ok bool) (err error) {
	for _, p := range d.items {
		switch {
		case p.num == 2:
			err = d.float(p.raw, v2, ok)
		case (p.num == 3) == v2:
			err = d.histogram(p.raw, v2, ok)
		case v2:
			err = d.exemplarV2(p.raw, ok)
		default:
			err = d.exemplarV1(p.raw, ok)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// float passes one float sample of the current series to the sink. If the series was rejected
// (!ok), it only checks that the sample is well-formed.
func (d *decoder) float(b []byte, v2, ok bool) error {
	t, st, v, err := sample(b, v2)
	switch {
	case err != nil || !ok:
	case t > d.acceptUpTo:
		d.tooNew(t)
	default:
		d.sink.Add(own.Sample{ST: st, T: t, V: v})
		d.start(st, t, nil, nil)
	}
	return err
}

// start passes the start timestamp st of the sample at t, which was just added, to the sink. In
// most formats 0 means that the start timestamp is unknown.
func (d *decoder) start(st, t int64, h *histogram.Histogram, fh *histogram.FloatHistogram) {
	if d.zeroSamples && st != 0 {
		d.sink.Start(st, t, h, fh)
	}
}

// tooNew handles a sample that is too far in the future, which would advance the newest timestamp
// of the whole cluster. It rejects the sample, or flags the request if the clocks disagree about
// it.
func (d *decoder) tooNew(t int64) {
	if t <= d.rejectAfter {
		d.clockSkew = true
		return
	}
	d.rejected.add(reasonTooNew, 1, "%v: timestamp is too far in the future for series %v at %d",
		storage.ErrOutOfBounds, d.sink.Labels(), t)
}

// histogram decodes a Histogram message and passes it to the sink. It uses Prometheus's generated
// code, because histograms are complex and much rarer than floats. The version 2 message is the
// version 1 message plus a start timestamp.
func (d *decoder) histogram(b []byte, v2, ok bool) error {
	var h writev2.Histogram
	if err := h.Unmarshal(b); err != nil {
		return fmt.Errorf("%w: histogram: %w", ErrMalformed, err)
	}
	if !v2 {
		h.StartTimestamp = 0
	}
	switch {
	case !ok:
	case h.IsFloatHistogram():
		d.floatHistogram(h.Timestamp, h.StartTimestamp, h.ToFloatHistogram())
	default:
		d.intHistogram(h.Timestamp, h.StartTimestamp, h.ToIntHistogram())
	}
	return nil
}

// intHistogram passes h to the sink if it is valid.
func (d *decoder) intHistogram(t, st int64, h *histogram.Histogram) {
	if d.acceptHistogram(t, h.Schema, h) {
		d.sink.Add(own.Sample{ST: st, T: t, H: h})
		d.start(st, t, h, nil)
	}
}

// floatHistogram is like intHistogram, for float histograms.
func (d *decoder) floatHistogram(t, st int64, h *histogram.FloatHistogram) {
	if d.acceptHistogram(t, h.Schema, h) {
		d.sink.Add(own.Sample{ST: st, T: t, FH: h})
		d.start(st, t, nil, h)
	}
}

// acceptHistogram reports whether a histogram of the current series is valid, and records the
// rejection if not. Like Prometheus, it reduces a resolution that is valid but too high for the
// storage.
func (d *decoder) acceptHistogram(t int64, schema int32, h interface {
	ReduceResolution(schema int32) error
	Validate() error
},
) bool {
	if t > d.acceptUpTo {
		d.tooNew(t)
		return false
	}
	var err error
	if histogram.IsExponentialSchemaReserved(schema) && schema > histogram.ExponentialSchemaMax {
		err = h.ReduceResolution(histogram.ExponentialSchemaMax)
	}
	if err = errors.Join(err, h.Validate(), checkHistogramSize(h)); err != nil {
		d.rejected.add(reasonHistogram, 1, "%v for series %v at %d", err, d.sink.Labels(), t)
		return false
	}
	return true
}

// checkHistogramSize explains the limit that the batch would enforce without a reason.
func checkHistogramSize(h any) error {
	var x own.Sample
	x.H, _ = h.(*histogram.Histogram)
	x.FH, _ = h.(*histogram.FloatHistogram)
	size := entry.DecodedBytes(x)
	if size > entry.MaxDecodedBytes {
		return fmt.Errorf("histogram has too many buckets (size: %d bytes, limit: %d)", size, entry.MaxDecodedBytes)
	}
	return nil
}
