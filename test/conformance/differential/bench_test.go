// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package differential

import (
	"cmp"
	"fmt"
	"math"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/query"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

const (
	benchmarkScale   = 10
	benchmarkQueries = 800
	// slowQuery is the CPU time that a query must take on either side to count.
	slowQuery = 50 * time.Millisecond
	// worstQueries are logged, each with the medians of worstRounds measurements.
	worstQueries, worstRounds = 10, 9
)

// BenchmarkWorstQuery reports the CPU time of our engine on our store, relative to Prometheus's
// engine on a stock TSDB. Queries refused for lack of memory would flatter us, so they do not count.
func BenchmarkWorstQuery(b *testing.B) {
	seed := testseed.List(b, 1)[0]
	r := newRandom(seed, 0)
	all := generateSeries(r, benchmarkScale)
	store := loadStore(b, r, all)
	deleteRanges(b, r, store, all)
	bench := benchmark{b, store, loadTSDB(b, all, false)}
	runtime.GC()

	var slow []*timing
	for b.Loop() {
		slow = bench.findSlow(seed)
		bench.rank(slow)
	}
	require.NotEmpty(b, slow)
	logSum := 0.0
	for _, x := range slow {
		logSum += math.Log(x.ratio())
	}
	b.ReportMetric(float64(len(slow)), "queries")
	b.ReportMetric(math.Exp(logSum/float64(len(slow))), "geomean-ratio")
	b.ReportMetric(slow[0].ratio(), "worst-ratio")
	for _, x := range slow[:min(len(slow), worstQueries)] {
		// Without -v, b.Logf would keep only ten lines.
		fmt.Printf("%.2f (%s to %s), method %v, failed %t: %s\n", x.ratio(), median(x.ours), median(x.stock), x.method, x.err != nil, x.request)
	}
}

type benchmark struct {
	*testing.B
	store *storage.Store
	db    *tsdb.DB
}

// timing holds the measurements of one query.
type timing struct {
	request     request
	ours, stock []time.Duration
	method      query.Method
	err         error // of our engine
}

func (x *timing) ratio() float64 { return float64(median(x.ours)) / float64(median(x.stock)) }

func (x *timing) counts() bool {
	return max(median(x.ours), median(x.stock)) > slowQuery && !refused(x.request, x.err)
}

func (b benchmark) findSlow(seed uint64) (slow []*timing) {
	for i := 1; i <= benchmarkQueries; i++ {
		r := newRandom(seed, i)
		x := &timing{request: generateRequest(r, benchmarkScale)}
		x.request.features.startTimestamps = false // The stock TSDB has its default encoding.
		if r.oneIn(10) {
			x.request.limits.samples = 1 + r.Int64N(500_000)
		}
		if b.measure(x, 1); !x.counts() {
			continue
		}
		if b.measure(x, 3); x.counts() {
			slow = append(slow, x)
		}
	}
	return slow
}

// rank sorts the worst queries first. It measures them more often, because the maximum of many
// noisy ratios is too high.
func (b benchmark) rank(slow []*timing) {
	for {
		slices.SortFunc(slow, func(x, y *timing) int { return cmp.Compare(y.ratio(), x.ratio()) })
		i := slices.IndexFunc(slow, func(x *timing) bool { return len(x.ours) < worstRounds })
		if i < 0 || i >= worstQueries {
			return
		}
		b.measure(slow[i], worstRounds)
	}
}

// measure alternates between the engines until x has the given number of measurements.
func (b benchmark) measure(x *timing, rounds int) {
	for len(x.ours) < rounds {
		start := b.cpuTime()
		execStock(b, b.db, x.request, func(promql.Query, *promql.Result) {})
		middle := b.cpuTime()
		x.method = execOurs(b, b.store, x.request, func(_ promql.Query, result *promql.Result) { x.err = result.Err })
		x.stock, x.ours = append(x.stock, middle-start), append(x.ours, b.cpuTime()-middle)
	}
}

// cpuTime returns the CPU time of the process, which includes workers and garbage collection.
func (b benchmark) cpuTime() time.Duration {
	var usage syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func median(all []time.Duration) time.Duration { return slices.Sorted(slices.Values(all))[len(all)/2] }
