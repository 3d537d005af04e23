// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package differential

import (
	"fmt"
	"math"
	"time"

	"github.com/prometheus/prometheus/util/stats"

	"github.com/deucaliondb/deucalion/query"
)

// request is a query and all settings that it runs with.
type request struct {
	expr         expr
	start, end   int64
	step         int64 // 0 for an instant query
	lookback     time.Duration
	perStepStats bool

	features features
	limits   limits

	// The other fields only concern our engine.
	cpus   int
	memory int64 // bytes for queries, or 0 for plenty
	rule   bool
	cache  *query.Cache // may be nil
	// repeated runs the query before and after the observed run, because rules reuse their memory.
	repeated bool
}

type features struct{ delayedName, typeAndUnit, startTimestamps, queryCost bool }

// limits are those of the engine. 0 is Prometheus's default.
type limits struct{ samples, series, samplesRead int64 }

func (q request) String() string {
	return fmt.Sprintf("%s\n\tfrom %d to %d, step %d ms, lookback %s, per-step stats %t, %d CPUs, memory %d, rule %t\n\tfeatures %+v, limits %+v",
		q.expr, q.start, q.end, q.step, q.lookback, q.perStepStats, q.cpus, q.memory, q.rule, q.features, q.limits)
}

var cpuCounts = []int{1, 2, 8}

// generateRequest returns a request without limits for the data of generateSeries.
func generateRequest(r random, scale int) request {
	q := request{cpus: oneOf(r, cpuCounts...), perStepStats: r.oneIn(3)}
	if r.oneIn(4) {
		q.features = features{r.oneIn(3), r.oneIn(3), r.oneIn(3), r.oneIn(3)}
	}
	if r.oneIn(6) {
		q.lookback = oneOf(r, time.Microsecond, time.Millisecond, 15*time.Second, 20*time.Second+time.Microsecond, 17*time.Minute, 17*time.Minute)
	}
	g := generator{random: r, delayedName: q.features.delayedName}
	if r.oneIn(10) {
		g.metrics = largeMetrics
	}
	switch n := r.IntN(100); {
	case n < 35:
		q.start = randomTime(r)
		q.end, q.rule = q.start, r.oneIn(2)
	case n < 40:
		q.chooseExtremeRange(r)
	case n < 48: // Only large queries notice that memory is short.
		q.start, q.end, q.step = dataStart+r.Int64N(hour), dataStart+dataSpan, minute+r.Int64N(minute)
		q.memory, g.metrics = oneOf[int64](r, 3, 4, 8)*int64(scale)<<20, largeMetrics
	default:
		q.chooseRange(r)
	}
	g.span = q.end - q.start
	depth := oneOf(r, 0, 1, 1, 1, 2, 2, 3)
	switch {
	case q.memory > 0 && r.oneIn(3):
		// This empty operand is large and is not streamed, so it outgrows the first sample limit.
		g.metrics, q.memory = nil, 16*int64(scale)<<20
		q.expr = compose(`(%s) or count(wide_ties + fill (0) wide_ties) < 0`, g.vector(depth)).with(shuffled)
	case r.oneIn(10):
		q.expr = g.dashboard()
	case r.oneIn(40):
		q.expr = g.scalar(depth)
	case q.step == 0 && r.oneIn(15):
		q.expr = oneOf(r, g.matrix(depth, ""), g.matrix(0, ""), g.matrix(0, oneOf(r, " anchored", " smoothed")), expr{text: `"text"`})
	default:
		q.expr = g.vector(depth)
	}
	return q
}

// randomTime returns a time around the data. Half of the times coincide with aligned scrapes.
func randomTime(r random) int64 {
	t := dataStart - 5*minute + r.Int64N(dataSpan+15*minute)
	return oneOf(r, t, t-t%interval)
}

func (q *request) chooseRange(r random) {
	q.start = oneOf(r, randomTime(r), randomTime(r), dataStart-10*minute)
	q.step = oneOf(r, second, interval, interval, minute, 2*minute, 20*minute, 1+r.Int64N(5*minute))
	steps := oneOf(r, r.Int64N(3), 31+r.Int64N(3), 63+r.Int64N(3), r.Int64N(130), r.Int64N(300))
	q.end = min(q.start+steps*q.step+oneOf(r, 0, q.step/2), dataStart+dataSpan+20*minute)
}

func (q *request) chooseExtremeRange(r random) {
	const (
		year = 365 * 24 * hour
		// lastNanosecond is the time in 2262 at which time.Time.UnixNano overflows.
		lastNanosecond = math.MaxInt64 / int64(time.Millisecond)
	)
	q.step = oneOf(r, 1, 7, hour, year, 20*year)
	through := oneOf(r, randomTime(r), randomTime(r), randomTime(r), 0, lastNanosecond, -lastNanosecond, 100_000*year)
	q.start, q.end = through-r.Int64N(40)*q.step, through+r.Int64N(40)*q.step
	q.lookback = time.Duration(oneOf(r, 0, 0, 3*hour, 100*year)) * time.Millisecond
	if q.start < -lastNanosecond || q.end > lastNanosecond {
		q.perStepStats = false // Prometheus panics if the overflow puts the end before the start.
	}
}

// chooseLimits returns limits at, just below and far below what a query has used without them.
func chooseLimits(r random, q request, used stats.QuerySamples) (all []limits) {
	around := func(n int64) int64 { return max(1, oneOf(r, n, n-1, r.Int64N(max(n, 1)))) }
	if !q.expr.has(peakVaries) {
		all = append(all, limits{samples: around(int64(used.PeakSamples))})
	}
	if q.features.queryCost {
		all = append(all, limits{series: around(used.TotalSeries)}, limits{samplesRead: around(used.SamplesRead)})
	}
	return all
}
