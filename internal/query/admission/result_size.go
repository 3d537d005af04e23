// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admission

import (
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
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
	visitResult(v, func(ls labels.Labels, floats int) {
		n += jsonSeriesBytes + jsonLabelBytes*int64(ls.ByteSize()) + jsonPointBytes*int64(floats)
	}, func(h *histogram.FloatHistogram) {
		n += jsonPointBytes + jsonBucketBytes*int64(2+len(h.PositiveBuckets)+len(h.NegativeBuckets))
	})
	return n
}

// valueBytes estimates the in-memory size of a query result.
func valueBytes(v parser.Value) (n int64) {
	visitResult(v, func(ls labels.Labels, floats int) {
		n += derivedSeriesBytes + int64(ls.ByteSize()) + pointBytes*int64(floats)
	}, func(h *histogram.FloatHistogram) { n += floatBytes + int64(h.Size()) })
	return n
}

// visitResult calls series for each series in v, and buckets for each histogram.
func visitResult(v any, series func(ls labels.Labels, floats int), buckets func(*histogram.FloatHistogram)) {
	switch v := v.(type) {
	case promql.Matrix:
		for _, s := range v {
			series(s.Metric, len(s.Floats))
			for _, h := range s.Histograms {
				buckets(h.H)
			}
		}
	case []labels.Labels:
		for _, ls := range v {
			series(ls, 0)
		}
	case promql.Vector:
		for _, s := range v {
			series(s.Metric, 1)
			if s.H != nil {
				buckets(s.H)
			}
		}
	}
}
