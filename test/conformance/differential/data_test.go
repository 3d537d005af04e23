// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package differential

import (
	"fmt"
	"math"
	"strconv"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"

	"github.com/deucaliondb/deucalion/storage"
)

// Times are in milliseconds.
const (
	second = int64(1000)
	minute = 60 * second
	hour   = 60 * minute

	dataStart = 460_000 * hour
	dataSpan  = 4 * hour
	interval  = 15 * second
)

var staleMarker = math.Float64frombits(value.StaleNaN)

type series struct {
	labels  labels.Labels
	samples []storage.Sample
}

// source returns the values of one series, in the order of time.
type source func(t int64) storage.Sample

// dataset builds random series.
type dataset struct {
	random
	series []series
}

// generateSeries returns the metrics that the queries select. Their size is proportional to scale.
func generateSeries(r random, scale int) []series {
	d := &dataset{random: r}
	for i := range 8 * scale {
		d.addFloats(i)
		d.addInfos(i)
	}
	for i := range 3 * scale {
		d.addClassicHistogram(i)
		d.addNativeHistograms(i)
		d.add("long_total", target(i), d.scrapes(second, 0, dataSpan), d.counter(false))
	}
	for i := range 320 * scale {
		times := d.churningScrapes(minute)
		d.add("wide_total", target(i), times, d.counter(false))
		d.add("wide_ties", target(i), times, d.ties())
	}
	for i := range 100 + 10*scale {
		d.add("wide_native", target(i), d.churningScrapes(2*minute), d.nativeHistogram(histogramShape{}))
	}
	return d.series
}

// target returns the labels of target i. The label "group" sorts before "instance" and "job" after
// it, so that the series of an aggregation's group are adjacent for one and scattered for the other.
func target(i int, more ...string) []string {
	if i%4 == 3 {
		more = append(more, "rare", "a\"<é\u2028\\")
	}
	return append(more, "group", strconv.Itoa(2-i%3), "instance", fmt.Sprint("i", i), "job", fmt.Sprint("j", i%2))
}

// add adds a series, which may end with a stale marker.
func (d *dataset) add(name string, pairs []string, times []int64, next source) {
	s := series{labels: labels.FromStrings(append(pairs, "__name__", name)...)}
	for _, t := range times {
		x := next(t)
		x.T = t
		s.samples = append(s.samples, x)
	}
	if len(times) > 0 && !d.oneIn(3) {
		s.samples = append(s.samples, storage.Sample{T: times[len(times)-1] + second, V: staleMarker})
	}
	d.series = append(d.series, s)
}

// scrapes returns aligned, shifted or jittered timestamps between two offsets from dataStart.
func (d *dataset) scrapes(every, from, to int64) (times []int64) {
	phase, jitter, gaps := oneOf(d.random, 0, d.Int64N(every)), oneOf[int64](d.random, 1, 1, 50), d.oneIn(4)
	for t := from/every*every + phase; t < to; t += every {
		times = append(times, dataStart+t+d.Int64N(jitter))
		if gaps && d.oneIn(150) {
			t += every * d.Int64N(40)
		}
	}
	return times
}

// churningScrapes is like scrapes for a target that may start late and end early.
func (d *dataset) churningScrapes(every int64) []int64 {
	if !d.oneIn(3) {
		return d.scrapes(every, 0, dataSpan)
	}
	from := d.Int64N(dataSpan)
	return d.scrapes(every, from, min(dataSpan, from+d.Int64N(dataSpan/2)))
}

func (d *dataset) addFloats(i int) {
	times := d.churningScrapes(interval)
	d.add("requests_total", target(i), times, d.counter(false))
	d.add("errors_total", target(i), times, d.withStaleMarkers(d.counter(false)))
	d.add("started_total", target(i), times, d.counter(true))
	d.add("typed", target(i, "__type__", oneOf(d.random, "counter", "gauge"), "__unit__", "seconds"), times, d.counter(false))
	d.add("ties", target(i), d.churningScrapes(interval*oneOf[int64](d.random, 1, 1, 5, 20, 27)), d.ties())
	d.add("gauge", target(i), d.churningScrapes(interval), floats(func() float64 {
		return d.NormFloat64() * math.Pow10(d.IntN(20)-3)
	}))
	d.add("special", target(i), times, floats(func() float64 {
		if !d.oneIn(4) {
			return float64(d.IntN(3))
		}
		return oneOf(d.random, staleMarker, math.NaN(), math.Inf(1), math.Inf(-1), math.Copysign(0, -1), 1.7e308, -1.7e308, 5e-324, 1e21)
	}))
	d.add("old_name", target(i), d.scrapes(interval, 0, dataSpan/2-10*minute), d.counter(false))
	d.add("new_name", target(i), d.scrapes(interval, dataSpan/2, dataSpan), d.counter(false))
}

// addInfos adds info metrics whose version changes. Those of target_info overlap within the
// lookback if the stale marker is missing. Those of build_info need a longer lookback to overlap.
func (d *dataset) addInfos(i int) {
	one, change := floats(func() float64 { return 1 }), d.Int64N(dataSpan)
	d.add("target_info", target(i, "version", "1"), d.scrapes(minute, 0, change), one)
	d.add("target_info", target(i, "version", "2"), d.scrapes(minute, change+minute, dataSpan), one)
	d.add("build_info", target(i, "version", "2"), d.scrapes(minute, 0, change), one)
	d.add("build_info", target(i, "version", "1"), d.scrapes(minute, change+7*minute, dataSpan), one)
}

func floats(next func() float64) source {
	return func(int64) storage.Sample { return storage.Sample{V: next()} }
}

func (d *dataset) ties() source { return floats(func() float64 { return float64(d.IntN(3)) }) }

// counter returns a counter with resets. Some start timestamps overlap the previous sample.
func (d *dataset) counter(startTimestamps bool) source {
	var x storage.Sample
	unit, first := oneOf(d.random, 1, 1, 0.01, d.Float64()), true
	return func(t int64) storage.Sample {
		if first || d.oneIn(100) {
			x.V, first = 0, false
			if startTimestamps {
				x.ST = t - d.Int64N(20*second)
			}
		}
		x.V += unit * float64(max(0, d.IntN(100)-30))
		return x
	}
}

func (d *dataset) withStaleMarkers(next source) source {
	return func(t int64) storage.Sample {
		if d.oneIn(50) {
			return storage.Sample{V: staleMarker}
		}
		return next(t)
	}
}
