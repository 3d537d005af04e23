// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// metrics holds the HTTP metrics. They have the same names as in Prometheus, so that existing
// dashboards and alerts work.
type metrics struct {
	requests *prometheus.CounterVec
	duration *prometheus.HistogramVec
	size     *prometheus.HistogramVec

	unauthenticated, forbidden prometheus.Counter
}

func newMetrics(reg prometheus.Registerer, c Cluster) *metrics {
	f := promauto.With(reg)
	m := &metrics{
		requests: f.NewCounterVec(prometheus.CounterOpts{
			Name: "prometheus_http_requests_total",
			Help: "Counter of HTTP requests.",
		}, []string{"handler", "code"}),
		duration: f.NewHistogramVec(prometheus.HistogramOpts{
			Name:                            "prometheus_http_request_duration_seconds",
			Help:                            "Histogram of latencies for HTTP requests.",
			Buckets:                         []float64{.1, .2, .4, 1, 3, 8, 20, 60, 120},
			NativeHistogramBucketFactor:     1.1,
			NativeHistogramMaxBucketNumber:  100,
			NativeHistogramMinResetDuration: time.Hour,
		}, []string{"handler"}),
		size: f.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "prometheus_http_response_size_bytes",
			Help:    "Histogram of response size for HTTP requests.",
			Buckets: prometheus.ExponentialBuckets(100, 10, 8),
		}, []string{"handler"}),
	}
	denied := f.NewCounterVec(prometheus.CounterOpts{
		Name: "deucalion_web_requests_denied_total",
		Help: "HTTP and gRPC requests denied because of a missing or wrong password (reason unauthenticated) or a missing role (reason forbidden).",
	}, []string{"reason"})
	m.unauthenticated, m.forbidden = denied.WithLabelValues("unauthenticated"), denied.WithLabelValues("forbidden")
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "prometheus_ready",
		Help: "Whether this node is ready to receive requests.",
	}, func() float64 {
		if readiness(c) != nil {
			return 0
		}
		return 1
	})
	return m
}

// instrument records the requests to h. Unlike promhttp's wrappers, it looks up its series only once.
func (m *metrics) instrument(name string, h http.HandlerFunc) http.HandlerFunc {
	succeeded := m.requests.WithLabelValues(name, "200")
	histograms := sync.OnceValues(func() (duration, size prometheus.Observer) { // Unused routes export none.
		return m.duration.WithLabelValues(name), m.size.WithLabelValues(name)
	})
	return func(w http.ResponseWriter, r *http.Request) {
		began, response := time.Now(), &measuredResponse{ResponseWriter: w}
		h(response, r)
		duration, size := histograms()
		duration.Observe(time.Since(began).Seconds())
		size.Observe(float64(response.bytes))
		if response.code == 0 || response.code == http.StatusOK {
			succeeded.Inc()
		} else {
			m.requests.WithLabelValues(name, strconv.Itoa(response.code)).Inc()
		}
	}
}

type measuredResponse struct {
	http.ResponseWriter
	code  int // 0 if the handler has not set a status.
	bytes int64
}

var _ http.Flusher = (*measuredResponse)(nil)

func (w *measuredResponse) WriteHeader(code int) {
	w.code = code
	w.ResponseWriter.WriteHeader(code)
}

func (w *measuredResponse) Write(p []byte) (int, error) {
	n, err := w.ResponseWriter.Write(p)
	w.bytes += int64(n)
	return n, err
}

// Flush implements http.Flusher, which streamed responses require.
func (w *measuredResponse) Flush() { _ = http.NewResponseController(w.ResponseWriter).Flush() }

// Unwrap returns the underlying writer for http.ResponseController.
func (w *measuredResponse) Unwrap() http.ResponseWriter { return w.ResponseWriter }
