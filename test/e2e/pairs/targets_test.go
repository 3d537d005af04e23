// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package pairs_test

import (
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/deucaliondb/deucalion/test/framework/fake"
)

const (
	// targets is the number of scrape targets.
	targets = 8
	// hiddenTarget is never reachable for replica a.
	hiddenTarget = 0
	// mortalTarget dies together with a replica.
	mortalTarget = 2
	// firstSlowTarget and the targets after it respond slowly to one scrape in twelve.
	firstSlowTarget = 4

	// The request rate of a target varies around meanRate per second, up to peakRate.
	meanRate, peakRate = 1000.0, 1300.0
)

// farm serves all scrape targets. The path /a/7 is target 7 as seen by sender a. The metric values
// are functions of time, so they do not depend on which sender scrapes them.
type farm struct {
	*fake.Targets
	began time.Time

	mu      sync.Mutex // protects the fields below
	rng     *rand.Rand
	lost    string // name of the sender for which every second target fails
	outages []span // of mortalTarget
}

// span is a closed range of timestamps in milliseconds.
type span struct{ from, to int64 }

func (s span) overlaps(o span) bool { return s.from <= o.to && o.from <= s.to }

func startFarm(t *testing.T, rng *rand.Rand) *farm {
	f := &farm{began: time.Now().Truncate(time.Millisecond), rng: rng}
	var pages []http.Handler
	for n := range targets {
		reg := prometheus.NewRegistry()
		reg.MustRegister(target{n, f.began})
		pages = append(pages, promhttp.HandlerFor(reg, promhttp.HandlerOpts{DisableCompression: true}))
	}
	f.Targets = fake.ServeTargets(func(w http.ResponseWriter, r *http.Request) {
		by, number, _ := strings.Cut(strings.Trim(r.URL.Path, "/"), "/")
		n, _ := strconv.Atoi(number)
		now := time.Now().UnixMilli()
		f.mu.Lock()
		lost, slow := by == f.lost && n%2 == 0, n >= firstSlowTarget && f.rng.IntN(12) == 0
		f.mu.Unlock()
		if lost || n == hiddenTarget && by == "a" || f.dead(n, span{now, now}) {
			http.Error(w, "injected failure", http.StatusServiceUnavailable)
			return
		}
		if slow {
			// The values are then newer than those of a later scrape by the other replica.
			time.Sleep(interval * 7 / 10)
		}
		pages[n].ServeHTTP(w, r)
	})
	t.Cleanup(f.Close)
	return f
}

func (f *farm) lose(sender string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lost = sender
}

// killTarget makes mortalTarget fail for all senders until reviveTarget.
func (f *farm) killTarget() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.outages = append(f.outages, span{time.Now().UnixMilli(), math.MaxInt64})
}

func (f *farm) reviveTarget() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.outages[len(f.outages)-1].to = time.Now().UnixMilli()
}

// dead reports whether target n failed for all senders at some time during s.
func (f *farm) dead(n int, s span) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return n == mortalTarget && slices.ContainsFunc(f.outages, s.overlaps)
}

// target is the collector of one scrape target.
type target struct {
	n     int
	began time.Time
}

var (
	clock      = prometheus.NewDesc("pair_ms_total", "Milliseconds since the start.", nil, nil)
	requests   = prometheus.NewDesc("pair_requests_total", "A counter with a varying rate.", nil, nil)
	busy       = prometheus.NewDesc("pair_busy", "Alternates between 0 and 1.", nil, nil)
	classic    = prometheus.NewDesc("pair_classic", "A classic histogram.", nil, nil)
	summary    = prometheus.NewDesc("pair_summary", "A summary.", nil, nil)
	native     = prometheus.NewDesc("pair_native", "A native histogram.", nil, nil)
	podMemory  = prometheus.NewDesc("pair_pod_memory", "A gauge of a short-lived pod.", []string{"pod"}, nil)
	podClassic = prometheus.NewDesc("pair_pod_classic", "A classic histogram of a short-lived pod.", []string{"pod"}, nil)
)

// Describe implements prometheus.Collector.
func (x target) Describe(out chan<- *prometheus.Desc) { prometheus.DescribeByCollect(x, out) }

// Collect implements prometheus.Collector. The series of a family are fixed multiples of one
// number, so their ratios are exact if and only if they come from the same scrape.
func (x target) Collect(out chan<- prometheus.Metric) {
	ms := time.Since(x.began).Milliseconds()
	age := ms/every + int64(5*x.n) // In intervals, with a different phase for each target.
	seconds, period := float64(ms)/1000, 30*interval.Seconds()/(2*math.Pi)
	// The counters start high, so that a false reset multiplies a rate by thousands.
	count := uint64(1e9 + meanRate*seconds + (peakRate-meanRate)*period*math.Sin(seconds/period+float64(x.n)))
	v, pod := float64(count), strconv.FormatInt(age/20, 10)

	out <- prometheus.MustNewConstMetric(clock, prometheus.CounterValue, float64(ms))
	out <- prometheus.MustNewConstMetric(requests, prometheus.CounterValue, v)
	out <- prometheus.MustNewConstMetric(busy, prometheus.GaugeValue, float64(age/18%2))
	out <- prometheus.MustNewConstHistogram(classic, 10*count, 2*v, map[float64]uint64{0.1: 4 * count, 0.25: 8 * count, 1: 10 * count, 10: 10 * count})
	median := 2 + math.Sin(seconds)
	out <- prometheus.MustNewConstSummary(summary, count, 3*v, map[float64]float64{0.5: median, 0.99: 4 * median})
	out <- prometheus.MustNewConstNativeHistogram(native, 4*count, 5*v, map[int]int64{0: int64(count), 3: int64(3 * count)}, nil, 0, 0, 0.001, x.began)
	out <- prometheus.MustNewConstMetric(podMemory, prometheus.GaugeValue, 100, pod)
	out <- prometheus.MustNewConstHistogram(podClassic, count, v/20, map[float64]uint64{0.1: count}, pod)
}
