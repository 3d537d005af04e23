// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"math"
	"net/http"
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// withTextMetrics serves the usual request for /metrics, and leaves other formats and errors to
// stock. It writes the same bytes as expfmt, but faster, because it does not check
// whether names need quotes: they are constants, and none does.
func withTextMetrics(g prometheus.Gatherer, stock http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		format := expfmt.NegotiateAccept(r.Header, expfmt.DefaultAcceptedFormats()...)
		isPlain := cmp.Or(r.Header.Get("Accept-Encoding"), "identity") == "identity" // encoding.WithPooledGzip removes gzip.
		if format.FormatType() != expfmt.TypeTextPlain || r.URL.RawQuery != "" || !isPlain {
			stock.ServeHTTP(w, r)
			return
		}
		families, err := g.Gather()
		if err != nil {
			stock.ServeHTTP(w, r)
			return
		}
		w.Header()["Vary"] = []string{"Accept", "Accept-Encoding"}
		w.Header().Set("Content-Type", string(format))
		const flushBytes = 16 << 10
		text := make(metricsText, 0, 2*flushBytes)
		for i, f := range families {
			text.addFamily(f)
			if len(text) >= flushBytes || i == len(families)-1 {
				_, _ = w.Write(text) // It fails only if the client is gone.
				text = text[:0]
			}
		}
	}
}

var metricTypeNames = map[dto.MetricType]string{
	dto.MetricType_COUNTER: "counter", dto.MetricType_GAUGE: "gauge", dto.MetricType_UNTYPED: "untyped",
	dto.MetricType_SUMMARY: "summary", dto.MetricType_HISTOGRAM: "histogram",
}

// metricsText is a part of a response in Prometheus's text format.
type metricsText []byte

func (t *metricsText) add(parts ...string) {
	b := *t
	for _, part := range parts {
		b = append(b, part...)
	}
	*t = b
}

func (t *metricsText) addFamily(f *dto.MetricFamily) {
	name := f.GetName()
	t.add("# HELP ", name, " ", escapeHelp(f.GetHelp()), "\n# TYPE ", name, " ", metricTypeNames[f.GetType()], "\n")
	for _, m := range f.Metric {
		switch {
		case m.Summary != nil:
			for _, q := range m.Summary.Quantile {
				t.addSample(name, "", m, model.QuantileLabel, q.GetQuantile(), q.GetValue())
			}
			t.addSample(name, "_sum", m, "", 0, m.Summary.GetSampleSum())
			t.addSample(name, "_count", m, "", 0, float64(m.Summary.GetSampleCount()))
		case m.Histogram != nil:
			count := float64(m.Histogram.GetSampleCount())
			for _, b := range m.Histogram.Bucket {
				if !math.IsInf(b.GetUpperBound(), 1) {
					t.addSample(name, "_bucket", m, model.BucketLabel, b.GetUpperBound(), float64(b.GetCumulativeCount()))
				}
			}
			t.addSample(name, "_bucket", m, model.BucketLabel, math.Inf(1), count)
			t.addSample(name, "_sum", m, "", 0, m.Histogram.GetSampleSum())
			t.addSample(name, "_count", m, "", 0, count)
		default: // Only one of the three is set.
			t.addSample(name, "", m, "", 0, m.Counter.GetValue()+m.Gauge.GetValue()+m.Untyped.GetValue())
		}
	}
}

// addSample adds a line with the labels of m, and with the label boundName unless that is empty.
func (t *metricsText) addSample(name, suffix string, m *dto.Metric, boundName string, bound, value float64) {
	t.add(name, suffix)
	separator, end := "{", " "
	for _, l := range m.Label {
		t.add(separator, l.GetName(), `="`, strings.ReplaceAll(escapeHelp(l.GetValue()), `"`, `\"`))
		separator, end = `",`, `"} `
	}
	if boundName != "" {
		t.add(separator, boundName, `="`)
		t.addFloat(bound)
		end = `"} `
	}
	t.add(end)
	t.addFloat(value)
	t.add("\n")
}

func (t *metricsText) addFloat(v float64) {
	const firstWithExponent = 1e6
	if v == math.Trunc(v) && math.Abs(v) < firstWithExponent { // Like expfmt, this drops the sign of -0.
		*t = strconv.AppendInt(*t, int64(v), 10)
	} else {
		*t = strconv.AppendFloat(*t, v, 'g', -1, 64)
	}
}

func escapeHelp(s string) string {
	return strings.ReplaceAll(strings.ReplaceAll(s, `\`, `\\`), "\n", `\n`)
}
