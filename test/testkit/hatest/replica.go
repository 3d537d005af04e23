// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package hatest generates the history of HA replicas, and compares query results with those of a
// replica that never failed. Times are in milliseconds.
package hatest

import (
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// Durations in milliseconds.
const (
	Second = int64(1000)
	Minute = 60 * Second
	Hour   = 60 * Minute
	// Interval is the scrape interval.
	Interval = 15 * Second
)

// Stale is the value of a stale marker.
var Stale = math.Float64frombits(value.StaleNaN)

// Range is a time range. To is exclusive.
type Range struct{ From, To int64 }

func within(rs []Range, t int64) bool {
	return slices.ContainsFunc(rs, func(r Range) bool { return r.From <= t && t < r.To })
}

// Replica is a Prometheus server that scrapes itself, and a target with 100 requests per second.
type Replica struct {
	Range
	Seed   uint64
	Offset int64 // Of its scrapes within the interval.
	// Latency is the longest time between a scrape's timestamp and the moment of its values.
	Latency int64
	Own     float64 // Initial value of the server's own counter.
	// Down are the times without samples. After more than 15 minutes, it returns with an empty disk.
	Down []Range
	// Unreachable are the times at which its scrapes of the target fail.
	Unreachable []Range
}

// Record returns the samples of the replica.
func (r Replica) Record() Data {
	rnd := rand.New(rand.NewPCG(r.Seed, 1))
	all := map[string]*Series{}
	previous, current := map[string]bool{}, map[string]bool{}
	diskSince, last := r.From-Hour, r.From
	for due := r.From + r.Offset; due < r.To-5; due += Interval {
		if within(r.Down, due) {
			clear(previous) // A restart forgets which series need a stale marker.
			continue
		}
		t := due + rnd.Int64N(3)
		if t-last > 15*Minute {
			diskSince = t
		}
		last = t
		add := func(s Sample, ls ...string) {
			set := labels.FromStrings(append([]string{"__name__"}, ls...)...)
			key := set.String()
			if all[key] == nil {
				all[key] = &Series{Labels: set}
			}
			s.Time, current[key] = t, true
			all[key].Samples = append(all[key].Samples, s)
		}
		add(Sample{Value: r.Own + float64(t-r.From)/10}, "own_total")
		add(Sample{Value: float64(min(t-diskSince, Hour)) / 10}, "job:requests:increase1h")
		add(Sample{Value: rnd.Float64()}, "scrape_duration_seconds")
		if within(r.Unreachable, due) {
			add(Sample{}, "up")
		} else {
			scrape(add, t-r.From+rnd.Int64N(r.Latency+1))
		}
		for key := range previous {
			if !current[key] {
				all[key].Samples = append(all[key].Samples, Sample{Time: t, Value: Stale})
			}
		}
		previous, current = current, map[string]bool{}
	}
	var d Data
	for s := range maps.Values(all) {
		d = append(d, *s)
	}
	return d.sorted()
}

// scrape adds the samples of the target at the given age.
func scrape(add func(Sample, ...string), age int64) {
	n := 5e7 + float64(age)/10
	add(Sample{Value: 1}, "up")
	add(Sample{Value: n}, "requests_total")
	add(Sample{Value: 20 + math.Sin(float64(age)/1e5)}, "temperature")
	for le, share := range map[string]float64{"0.05": .5, "0.1": .995, "10.0": 1, "+Inf": 1} {
		add(Sample{Value: n * share}, "latency_bucket", "le", le)
	}
	add(Sample{Value: n}, "latency_count")
	add(Sample{Value: n * .06}, "latency_sum")
	add(Sample{Value: .05}, "rpc", "quantile", "0.5")
	add(Sample{Value: n}, "rpc_count")
	add(Sample{Value: n * .04}, "rpc_sum")
	add(Sample{Histogram: &histogram.FloatHistogram{
		Count: n, Sum: 3 * n, PositiveSpans: []histogram.Span{{Offset: 1, Length: 2}}, PositiveBuckets: []float64{n / 4, n * 3 / 4},
	}}, "native")
	for pod := range int64(3) { // One pod is replaced every seven minutes.
		add(Sample{Value: 1}, "pod_info", "pod", strconv.FormatInt(age/(7*Minute)+pod, 10))
	}
}

// Sample is a float or a native histogram. It implements chunks.Sample.
type Sample struct {
	Time      int64
	Value     float64
	Histogram *histogram.FloatHistogram
}

// T implements chunks.Sample.
func (s Sample) T() int64 { return s.Time }

// ST implements chunks.Sample.
func (Sample) ST() int64 { return 0 }

// F implements chunks.Sample.
func (s Sample) F() float64 { return s.Value }

// H implements chunks.Sample.
func (Sample) H() *histogram.Histogram { return nil }

// FH implements chunks.Sample.
func (s Sample) FH() *histogram.FloatHistogram { return s.Histogram.Copy() }

// Copy implements chunks.Sample.
func (s Sample) Copy() chunks.Sample { return s }

// Type implements chunks.Sample.
func (s Sample) Type() chunkenc.ValueType {
	if s.Histogram != nil {
		return chunkenc.ValFloatHistogram
	}
	return chunkenc.ValFloat
}
