// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package hamodel

import (
	"fmt"
	"math"
	"math/rand/v2"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// series is the identity of a series. Each series exists once, so pointers can be compared.
type series struct {
	labels labels.Labels
	text   string
	family familyID
}

type point struct {
	*series
	storage.Sample
}

// target is a process whose metrics are a function of the time at which they are read.
type target struct {
	name  string
	life  span  // The time in which service discovery returns the target.
	down  span  // The target restarts, which resets its counters. The span may be empty.
	unit  int64 // See scenario.unit.
	phase int64
	rate  float64 // Mean number of requests per second.
	known map[[3]string]*series
}

const (
	// rateSwing is the amplitude of the request rate, relative to its mean.
	rateSwing = 0.3
	// temperatureSlope is the change of the temperature per unit of time.
	temperatureSlope = 1.0
)

func (s *scenario) drawTarget(r *rand.Rand, name string, life span) *target {
	return &target{
		name: name, life: life, down: span{never, never}, unit: s.unit, phase: r.Int64N(100 * s.unit),
		rate: float64(between(r, 50, 150)), known: map[[3]string]*series{},
	}
}

// series returns a series of the target. label may be empty.
func (g *target) series(name, label, value string) *series {
	key := [3]string{name, label, value}
	if g.known[key] == nil {
		b := labels.NewBuilder(labels.FromStrings(model.MetricNameLabel, name, model.InstanceLabel, g.name))
		ls := b.Set(label, value).Labels()
		g.known[key] = &series{ls, ls.String(), familyID{seriesutil.BaseName(name), g.name}}
	}
	return g.known[key]
}

// requests returns the request counter. It starts high, so that a false reset has a large effect.
func (g *target) requests(t int64) float64 {
	total := func(t int64) float64 {
		radian := float64(60*g.unit) / (2 * math.Pi)
		return g.rate / 1000 * (float64(t) + rateSwing*radian*math.Sin(float64(t+g.phase)/radian))
	}
	if t >= g.down.to {
		return 1 + math.Floor(total(t)-total(g.down.to))
	}
	return 1e8 + math.Floor(total(t))
}

// session returns the ID of the current session. Each session is a series of its own.
func (g *target) session(t int64) int64 { return (t + g.phase) / g.unit / 11 }

// overloaded is the condition of the alert.
func (g *target) overloaded(t int64) bool { return (t+g.phase)/g.unit%33 < 25 }

// resolves reports whether the condition of the alert is false at any time in w.
func (g *target) resolves(w span) bool {
	for t := w.from; t < w.to; t += g.unit {
		if !g.overloaded(t) {
			return true
		}
	}
	return !g.overloaded(w.to)
}

// read returns the response to a scrape that the target serves at time t.
//
// Each request adds the same 200 observations to the histograms. All quantiles and means are
// therefore constant in any consistent data, whichever scrapes it consists of.
func (g *target) read(t int64) []point {
	out := make([]point, 0, 20)
	add := func(name, label, value string, v float64) {
		out = append(out, point{g.series(name, label, value), storage.Sample{V: v}})
	}
	n, age := g.requests(t), float64(t+g.phase)/float64(g.unit)
	add("requests_total", "", "", n)
	add("temperature", "", "", 20+temperatureSlope*math.Abs(math.Mod(age, 40)-20))
	add("queue_length", "", "", float64(max(0, rand.NewPCG(uint64(t), uint64(g.phase)).Uint64()%100, 20)-20))
	add("memory_bytes", "", "", 100)
	// A session that a restart cuts short could be too short for the reference to see.
	if g.life == (span{0, never}) && g.down.from == never {
		add("session_info", "id", fmt.Sprint(g.session(t)), 1)
	}

	add("latency_bucket", "le", "0.01", 100*n)
	add("latency_bucket", "le", "0.1", 199*n)
	add("latency_bucket", "le", "10.0", 200*n)
	add("latency_bucket", "le", "+Inf", 200*n)
	add("latency_sum", "", "", 8*n)
	add("latency_count", "", "", 200*n)

	add("pause", "quantile", "0.5", n/1e3)
	add("pause", "quantile", "0.9", n/1e3+1)
	add("pause_sum", "", "", 3*n)
	add("pause_count", "", "", 2*n)

	return append(out, point{g.series("size", "", ""), storage.Sample{H: &histogram.Histogram{
		Count: uint64(200 * n), Sum: 300 * n,
		PositiveSpans:   []histogram.Span{{Length: 3}},
		PositiveBuckets: []int64{int64(100 * n), int64(-n), int64(-98 * n)}, // Deltas.
	}}})
}
