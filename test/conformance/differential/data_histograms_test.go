// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package differential

import (
	"maps"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/histogram"

	"github.com/deucaliondb/deucalion/storage"
)

// addClassicHistogram adds the buckets of target i. Every third histogram is not monotonic.
func (d *dataset) addClassicHistogram(i int) {
	times := d.churningScrapes(interval)
	increases := make([]float64, len(times)) // of the previous bucket
	for _, le := range []string{"0.1", "1", "2.5", "10", "+Inf"} {
		n, count := 0, 0.0
		d.add("classic_bucket", target(i, "le", le), times, floats(func() float64 {
			increases[n] += float64(d.IntN(4))
			count += increases[n]
			if n++; n%300 == 0 {
				count = 0
			}
			if i%3 == 1 && le == "1" && n%37 == 0 {
				return count * 3
			}
			return count
		}))
	}
	for _, le := range []string{"-1", "1", oneOf(d.random, "1.0", "bad"), oneOf(d.random, "+Inf", "+Inf", "5")} {
		d.add("broken_bucket", target(i, "le", le), d.churningScrapes(minute), d.ties())
	}
}

// histogramShape lists how a native histogram differs from an integer counter of latencies.
type histogramShape struct {
	float, gauge, custom bool
	negative             bool // has negative, zero and a few NaN observations
	changing             bool // changes its schema, zero threshold or custom bounds
	startTimestamps      bool
}

func (d *dataset) addNativeHistograms(i int) {
	add := func(name string, next source) { d.add(name, target(i), d.churningScrapes(2*interval), next) }
	add("native", d.nativeHistogram(histogramShape{}))
	add("native_float", d.nativeHistogram(histogramShape{float: true, startTimestamps: i%2 == 0}))
	add("native_gauge", d.nativeHistogram(histogramShape{gauge: true, negative: true, float: i%2 == 0}))
	add("native_custom", d.nativeHistogram(histogramShape{custom: true, changing: i%3 == 2}))
	add("native_changing", d.withStaleMarkers(d.nativeHistogram(histogramShape{changing: true, negative: i%2 == 0})))

	kinds := []source{
		d.counter(false), d.nativeHistogram(histogramShape{}),
		d.nativeHistogram(histogramShape{custom: true}), d.nativeHistogram(histogramShape{gauge: true, float: true}),
	}
	current := kinds[i%len(kinds)]
	add("mixed", func(t int64) storage.Sample {
		if d.oneIn(40) {
			current = oneOf(d.random, kinds...)
		}
		return current(t)
	})
}

// nativeHistogram returns a histogram of log-normal observations, so its sparse buckets fill up
// over time. A change of the layout keeps the observations, as in a client library.
func (d *dataset) nativeHistogram(shape histogramShape) source {
	var (
		observed []observation
		start    int64
	)
	layout := histogram.Histogram{Schema: 2, ZeroThreshold: 0x1p-128}
	bounds := []float64{0.1, 0.5, 1, 2.5}
	return func(t int64) storage.Sample {
		if start == 0 || d.oneIn(100) || shape.gauge && d.oneIn(3) {
			observed, start = nil, t-d.Int64N(interval)
		}
		if shape.changing && d.oneIn(30) {
			layout.Schema, layout.ZeroThreshold = d.Int32N(5)-1, oneOf(d.random, 0x1p-128, 0, 0.0625, 0.1)
			bounds = []float64{0.1, oneOf(d.random, 0.25, 0.5), 1, oneOf(d.random, 2.5, 5)}
		}
		for range d.IntN(3) {
			observed = append(observed, d.observe(shape))
		}
		h := layout
		if shape.custom {
			h = histogram.Histogram{Schema: histogram.CustomBucketsSchema, CustomValues: bounds}
		}
		if shape.gauge {
			h.CounterResetHint = histogram.GaugeType
		}
		fillBuckets(&h, observed)
		x := storage.Sample{H: &h}
		if shape.float {
			x = storage.Sample{FH: h.ToFloat(nil).Mul(0.3)}
		}
		if shape.startTimestamps {
			x.ST = start
		}
		return x
	}
}

type observation struct {
	value float64
	count uint64
}

func (d *dataset) observe(shape histogramShape) observation {
	v := math.Exp(d.NormFloat64() - 1)
	if shape.negative {
		if v *= oneOf(d.random, 1., 1, -1, 0); d.oneIn(500) {
			v = math.NaN()
		}
	}
	return observation{v, 1 + d.Uint64N(20)}
}

// fillBuckets counts the observations in h, which must be empty.
func fillBuckets(h *histogram.Histogram, observed []observation) {
	positive, negative := map[int]uint64{}, map[int]uint64{}
	index := func(v float64) int { return int(math.Ceil(math.Ldexp(math.Log2(v), int(h.Schema)))) }
	for _, o := range observed {
		h.Count += o.count
		h.Sum += o.value * float64(o.count)
		switch {
		case h.UsesCustomBuckets():
			i, _ := slices.BinarySearch(h.CustomValues, o.value)
			positive[i] += o.count
		case math.Abs(o.value) <= h.ZeroThreshold:
			h.ZeroCount += o.count
		case o.value > 0:
			positive[index(o.value)] += o.count
		case o.value < 0:
			negative[index(-o.value)] += o.count
		}
	}
	h.PositiveSpans, h.PositiveBuckets = encodeBuckets(positive)
	h.NegativeSpans, h.NegativeBuckets = encodeBuckets(negative)
}

func encodeBuckets(counts map[int]uint64) (spans []histogram.Span, deltas []int64) {
	next, previous := 0, int64(0)
	for _, i := range slices.Sorted(maps.Keys(counts)) {
		if spans == nil || i != next {
			spans = append(spans, histogram.Span{Offset: int32(i - next)})
		}
		spans[len(spans)-1].Length++
		deltas = append(deltas, int64(counts[i])-previous)
		next, previous = i+1, int64(counts[i])
	}
	return spans, deltas
}
