// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"math"

	jsoniter "github.com/json-iterator/go"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/util/jsonutil"
)

// histogramWriter encodes native histograms with the same bytes as Prometheus. Two of the three
// numbers of a bucket are its bounds, so it remembers their text by the bucket's index.
type histogramWriter [512]struct {
	lower, upper uint64 // as bits, which distinguish -0 from 0
	rule         byte
	text         []byte
}

// writeSeries writes a series that has only histograms.
func (w *histogramWriter) writeSeries(s *jsoniter.Stream, series promql.Series) {
	s.WriteVal(promql.Series{Metric: series.Metric})
	replaceLastByte(s, `,"histograms":[`)
	for _, p := range series.Histograms {
		s.WriteRaw("[")
		jsonutil.MarshalTimestamp(p.T, s)
		s.WriteRaw(`,{"count":`)
		jsonutil.MarshalFloat(p.H.Count, s)
		s.WriteRaw(`,"sum":`)
		jsonutil.MarshalFloat(p.H.Sum, s)
		before, after := `,"buckets":[[`, "}],"
		for it := p.H.AllBucketIterator(); it.Next(); {
			if b := it.At(); b.Count != 0 {
				s.WriteRaw(before)
				w.writeBounds(s, b)
				jsonutil.MarshalFloat(b.Count, s)
				before, after = "],[", "]]}],"
			}
		}
		s.WriteRaw(after)
	}
	replaceLastByte(s, "]}")
}

func (w *histogramWriter) writeBounds(s *jsoniter.Stream, b histogram.Bucket[float64]) {
	rule := byte('2') // The API's code for the inclusive ends.
	switch {
	case b.LowerInclusive && b.UpperInclusive:
		rule = '3'
	case b.LowerInclusive:
		rule = '1'
	case b.UpperInclusive:
		rule = '0'
	}
	known, lower, upper := &w[uint(b.Index)%uint(len(w))], math.Float64bits(b.Lower), math.Float64bits(b.Upper)
	if known.rule == rule && known.lower == lower && known.upper == upper {
		s.SetBuffer(append(s.Buffer(), known.text...))
		return
	}
	from := len(s.Buffer())
	s.SetBuffer(append(s.Buffer(), rule, ','))
	jsonutil.MarshalFloat(b.Lower, s)
	s.WriteMore()
	jsonutil.MarshalFloat(b.Upper, s)
	s.WriteMore()
	known.rule, known.lower, known.upper, known.text = rule, lower, upper, append(known.text[:0], s.Buffer()[from:]...)
}

func replaceLastByte(s *jsoniter.Stream, text string) {
	s.SetBuffer(append(s.Buffer()[:len(s.Buffer())-1], text...))
}
