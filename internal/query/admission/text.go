// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admission

import (
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
)

// What an answer takes as JSON, in bytes.
const (
	textSeries = 64 // with the quotes of some labels
	textLabel  = 1  // for each byte
	textPoint  = 44 // no time with its value is longer
	textBucket = 80
)

// TextBytes is about how long the result of a query, series or strings are as JSON, rather more than less.
func TextBytes(v any) (n int64) {
	each(v, func(ls labels.Labels, floats int) {
		n += textSeries + textLabel*int64(ls.ByteSize()) + textPoint*int64(floats)
	}, func(h *histogram.FloatHistogram) {
		n += textPoint + textBucket*int64(2+len(h.PositiveBuckets)+len(h.NegativeBuckets))
	})
	return n
}

// valueBytes is what the result of a query takes itself.
func valueBytes(v parser.Value) (n int64) {
	each(v, func(ls labels.Labels, floats int) {
		n += derivedSeries + int64(ls.ByteSize()) + growth*int64(floats)
	}, func(h *histogram.FloatHistogram) { n += floatBytes + int64(h.Size()) })
	return n
}

// each calls series for each series of v, and buckets for each of its histograms.
func each(v any, series func(ls labels.Labels, floats int), buckets func(*histogram.FloatHistogram)) {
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
