// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
)

const (
	floatBytes  = 16 // a promql.FPoint
	seriesBytes = 72 // a promql.Series
)

// Estimates of the size of a JSON response, in bytes.
const (
	jsonSeriesBytes = 64 // per series, including the quotes of a few labels
	jsonLabelBytes  = 1  // per byte of labels
	jsonPointBytes  = 44 // upper bound for a timestamp and a value
	jsonBucketBytes = 80
)

// JSONBytes estimates the size of the JSON encoding of a query result or a list of label sets. It
// errs on the high side.
func JSONBytes(v any) (n int64) {
	visitResult(v, func(ls labels.Labels, floats []promql.FPoint) {
		n += jsonSeriesBytes + jsonLabelBytes*int64(ls.ByteSize()) + jsonPointBytes
		for _, p := range floats {
			n += jsonFloatBytes(p)
		}
	}, func(h *histogram.FloatHistogram) {
		n += jsonPointBytes + jsonBucketBytes*int64(2+len(h.PositiveBuckets)+len(h.NegativeBuckets))
	})
	return n
}

// jsonFloatBytes returns an upper bound for the size of the JSON encoding of p.
func jsonFloatBytes(p promql.FPoint) int64 {
	n := int64(len(`[1700000000,""],`))
	if p.T%1000 != 0 {
		n += int64(len(".000"))
	}
	switch whole := int32(p.F); {
	case float64(whole) != p.F:
		return n + int64(len("-1.2345678901234567e-100"))
	case whole >= 0 && whole < 1000:
		return n + int64(len("999"))
	}
	return n + int64(len("-2147483648"))
}

// valueBytes estimates the in-memory size of a query result.
func valueBytes(v parser.Value) (n int64) {
	visitResult(v, func(ls labels.Labels, floats []promql.FPoint) {
		// Any further capacity comes from a pooled slice, which an earlier query has paid for.
		n += 2*seriesBytes + int64(ls.ByteSize()) + floatBytes*int64(min(cap(floats), 2*len(floats)))
	}, func(h *histogram.FloatHistogram) { n += floatBytes + int64(h.Size()) })
	return n
}

// visitResult calls series for each series in v, with its float points if v is a matrix, and calls
// buckets for each histogram.
func visitResult(v any, series func(labels.Labels, []promql.FPoint), buckets func(*histogram.FloatHistogram)) {
	switch v := v.(type) {
	case promql.Matrix:
		for _, s := range v {
			series(s.Metric, s.Floats)
			for _, h := range s.Histograms {
				buckets(h.H)
			}
		}
	case []labels.Labels:
		for _, ls := range v {
			series(ls, nil)
		}
	case promql.Vector:
		for _, s := range v {
			series(s.Metric, nil)
			if s.H != nil {
				buckets(s.H)
			}
		}
	}
}
