// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package pairs_test

import (
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// targets is the number of scrape targets.
const targets = 20

// farm serves all scrape targets. The path /a/7 is target 7 as seen by sender a. The metric values
// are functions of time, so the expected value of a sample does not depend on which sender scraped
// it.
type farm struct {
	*httptest.Server
	began time.Time
	lost  atomic.Pointer[string] // name of the sender for which every second target fails
}

func startFarm(t *testing.T) *farm {
	f := &farm{began: time.Now().Truncate(time.Millisecond)}
	f.lose("")
	reg := prometheus.NewRegistry()
	reg.MustRegister(f)
	show := promhttp.HandlerFor(reg, promhttp.HandlerOpts{})
	f.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		by, number, _ := strings.Cut(strings.Trim(r.URL.Path, "/"), "/")
		if n, _ := strconv.Atoi(number); by == *f.lost.Load() && n%2 == 0 {
			http.Error(w, "injected failure", http.StatusServiceUnavailable)
			return
		}
		show.ServeHTTP(w, r)
	}))
	t.Cleanup(f.Close)
	return f
}

func (f *farm) lose(sender string) { f.lost.Store(&sender) }

var (
	counter = prometheus.NewDesc("pair_ms_total", "Milliseconds since the start.", nil, nil)
	gauge   = prometheus.NewDesc("pair_wave", "Milliseconds of the minute.", []string{"side"}, nil)
	classic = prometheus.NewDesc("pair_classic", "A classic histogram.", nil, nil)
	native  = prometheus.NewDesc("pair_native", "A native histogram.", nil, nil)
)

// Describe implements prometheus.Collector.
func (f *farm) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{counter, gauge, classic, native} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (f *farm) Collect(out chan<- prometheus.Metric) {
	ms := uint64(time.Since(f.began).Milliseconds())
	out <- prometheus.MustNewConstMetric(counter, prometheus.CounterValue, float64(ms))
	for i, side := range []string{"left", "right"} {
		out <- prometheus.MustNewConstMetric(gauge, prometheus.GaugeValue, float64(ms%60_000)*float64(1-2*i), side)
	}
	out <- prometheus.MustNewConstHistogram(classic, ms, float64(ms), map[float64]uint64{0.1: ms / 4, 1: ms / 2, 10: ms})
	out <- prometheus.MustNewConstNativeHistogram(native, ms, float64(ms),
		map[int]int64{0: int64(ms / 4), 3: int64(ms - ms/4)}, nil, 0, 0, 0.001, f.began)
}
