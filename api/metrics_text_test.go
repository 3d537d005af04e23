// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"errors"
	"math"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"
	"github.com/stretchr/testify/require"
)

func TestTextMetricsEqualThoseOfPromhttp(t *testing.T) {
	registry, rnd := prometheus.NewRegistry(), rand.New(rand.NewPCG(1, 0))
	registry.MustRegister(collectors.NewGoCollector(collectors.WithGoCollectorRuntimeMetrics(collectors.MetricsScheduler)))
	const help = "a \"b\" \\ \n é"
	with, names := promauto.With(registry), []string{"a", "b"}
	with.NewUntypedFunc(prometheus.UntypedOpts{Name: "untyped"}, math.NaN)
	with.NewHistogram(prometheus.HistogramOpts{Name: "native", NativeHistogramBucketFactor: 1.1}).Observe(1)
	gauges := with.NewGaugeVec(prometheus.GaugeOpts{Name: "gauge", Help: help}, names)
	counters := with.NewCounterVec(prometheus.CounterOpts{Name: "counter", Help: help}, names)
	summaries := with.NewSummaryVec(prometheus.SummaryOpts{Name: "summary", Objectives: map[float64]float64{0: 0.1, 0.5: 0.1}}, names)
	histograms := with.NewHistogramVec(prometheus.HistogramOpts{Name: "histogram", Buckets: []float64{-1, 0, 1e-7, 1, 1e21}}, names)
	texts := []string{"", "x", help, `\n`}
	values := []float64{0, math.Copysign(0, -1), 1, -1, 0.1, 999999, 1e6, 1234567, 1e21, math.Inf(1), math.Inf(-1)}
	for range 40 {
		a, b, v := texts[rnd.IntN(len(texts))], texts[rnd.IntN(len(texts))], values[rnd.IntN(len(values))]
		gauges.WithLabelValues(a, b).Set(v)
		counters.WithLabelValues(a, b).Add(rnd.Float64())
		summaries.WithLabelValues(a, b).Observe(v)
		histograms.WithLabelValues(a, b).(prometheus.ExemplarObserver).ObserveWithExemplar(v, prometheus.Labels{"id": "1"})
	}
	families, err := registry.Gather()
	require.NoError(t, err)
	for _, failure := range []error{nil, errors.New("broken")} {
		frozen := prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { return families, failure })
		stock := promhttp.HandlerFor(frozen, promhttp.HandlerOpts{})
		for _, accept := range []string{
			"", "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;escaping=allow-utf-8;q=0.2",
			"application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited",
		} {
			for _, target := range []string{"/metrics", "/metrics?name[]=gauge"} {
				want, got, r := httptest.NewRecorder(), httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, target, nil)
				r.Header.Set("Accept", accept)
				stock.ServeHTTP(want, r)
				withTextMetrics(frozen, stock)(got, r)
				require.Equal(t, want.Code, got.Code)
				require.Equal(t, want.Header(), got.Header())
				require.Equal(t, want.Body.String(), got.Body.String())
			}
		}
	}
}
