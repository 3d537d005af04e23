// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// TestFederationSideBySide checks that both servers return the same federation response in each
// format.
func TestFederationSideBySide(t *testing.T) {
	t.Parallel()
	stock, node := startSurface(t, "global: {external_labels: {dc: x, zone: z}}")
	at := time.Now().Add(-time.Second).UnixMilli()
	floats := func(v float64, pairs ...string) prompb.TimeSeries {
		return prompb.TimeSeries{
			Labels:  client.Labels(pairs...),
			Samples: []prompb.Sample{{Timestamp: at - 10_000, Value: v - 1}, {Timestamp: at, Value: v}},
		}
	}
	histograms := func(h *histogram.Histogram, pairs ...string) prompb.TimeSeries {
		return prompb.TimeSeries{Labels: client.Labels(pairs...), Histograms: []prompb.Histogram{prompb.FromIntHistogram(at, h)}}
	}
	series := []prompb.TimeSeries{
		floats(1, "__name__", "a", "job", "j"),
		floats(2, "__name__", "a", "dc", "own", "instance", "h:1"),
		floats(3, "__name__", "b"),
		floats(4, "__name__", "with.dots", "job", "j"),
		histograms(&histogram.Histogram{
			Schema: 1, Count: 5, Sum: 7, ZeroThreshold: 0.001, ZeroCount: 1,
			PositiveSpans: []histogram.Span{{Offset: 2, Length: 2}}, PositiveBuckets: []int64{2, -1},
			// Must not be empty; see docs/reference/differences.md.
			NegativeSpans: []histogram.Span{{Offset: 1, Length: 1}}, NegativeBuckets: []int64{1},
		}, "__name__", "b", "job", "native"),
		histograms(&histogram.Histogram{
			CounterResetHint: histogram.GaugeType, Schema: 0, Count: 1, Sum: 1,
			PositiveSpans: []histogram.Span{{Offset: 0, Length: 1}}, PositiveBuckets: []int64{1},
		}, "__name__", "b", "job", "native_gauge"),
		histograms(&histogram.Histogram{
			Schema: histogram.CustomBucketsSchema, Count: 6, Sum: 9, CustomValues: []float64{1, 2, 4},
			PositiveSpans: []histogram.Span{{Offset: 0, Length: 1}, {Offset: 1, Length: 2}}, PositiveBuckets: []int64{1, 1, 1},
		}, "__name__", "c"),
	}
	require.NoError(t, stock.Write(t.Context(), series))
	require.NoError(t, node.Write(t.Context(), series))
	for _, accept := range []string{
		"", "text/plain;version=0.0.4", "text/plain;version=0.0.4;escaping=allow-utf-8", "text/plain;version=1.0.0",
		"text/plain;version=1.0.0;escaping=allow-utf-8", "application/openmetrics-text",
		"application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited",
		"application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=compact-text",
		"application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=text",
	} {
		for _, selectors := range [][]string{{`{__name__=~".+"}`}, {"b", "a", `{job="j"}`}, {"none"}, {"{"}, {}} {
			path := "/federate?" + url.Values{"match[]": selectors}.Encode()
			want, got := doRequest(t, stock, http.MethodGet, path, accept), doRequest(t, node, http.MethodGet, path, accept)
			name := accept + " " + strings.Join(selectors, " ")
			require.Equal(t, want.Status, got.Status, name)
			require.Equal(t, want.Header.Get("Content-Type"), got.Header.Get("Content-Type"), name)
			if strings.Contains(accept, "text") { // The whitespace of prototext varies between binaries.
				require.Equal(t, strings.Fields(string(want.Body)), strings.Fields(string(got.Body)), name)
			} else {
				require.Equal(t, string(want.Body), string(got.Body), name)
			}
		}
	}
}
