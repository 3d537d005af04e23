// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pcommon"
	"go.opentelemetry.io/collector/pdata/pmetric"
	"go.opentelemetry.io/collector/pdata/pmetric/pmetricotlp"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// TestOTLPSideBySide checks that an OTLP request creates the same series on both servers.
func TestOTLPSideBySide(t *testing.T) {
	t.Parallel()
	stock, node := startSurface(t, "otlp: {promote_resource_attributes: [k8s.pod.name], translation_strategy: NoUTF8EscapingWithSuffixes}")
	at := time.Now().Add(-time.Second)
	body, err := otlpRequest(at).MarshalProto()
	require.NoError(t, err)
	var results []string
	for _, c := range []*client.Client{stock, node} {
		resp, err := c.Do(t.Context(), http.MethodPost, "/api/v1/otlp/v1/metrics", http.Header{"Content-Type": {"application/x-protobuf"}}, body)
		require.NoError(t, err)
		require.NoError(t, resp.Err())
		require.Empty(t, resp.Body)
		got, err := c.Query(t.Context(), `{__name__=~".+"}`, at.UnixMilli())
		require.NoError(t, err)
		require.Greater(t, len(got.Series), 5)
		results = append(results, got.String())
	}
	require.ElementsMatch(t, strings.Split(results[0], "\n"), strings.Split(results[1], "\n"))
}

func otlpRequest(at time.Time) pmetricotlp.ExportRequest {
	md := pmetric.NewMetrics()
	rm := md.ResourceMetrics().AppendEmpty()
	rm.Resource().Attributes().PutStr("service.name", "svc")
	rm.Resource().Attributes().PutStr("service.instance.id", "i1")
	rm.Resource().Attributes().PutStr("k8s.pod.name", "p1")
	rm.Resource().Attributes().PutStr("other", "o")
	metrics := rm.ScopeMetrics().AppendEmpty().Metrics()
	now := pcommon.NewTimestampFromTime(at)

	m := metrics.AppendEmpty()
	m.SetName("queue.size")
	m.SetUnit("By")
	p := m.SetEmptyGauge().DataPoints().AppendEmpty()
	p.SetTimestamp(now)
	p.SetIntValue(7)
	p.Attributes().PutStr("a.b", "c")

	m = metrics.AppendEmpty()
	m.SetName("requests")
	sum := m.SetEmptySum()
	sum.SetIsMonotonic(true)
	sum.SetAggregationTemporality(pmetric.AggregationTemporalityCumulative)
	q := sum.DataPoints().AppendEmpty()
	q.SetTimestamp(now)
	q.SetDoubleValue(0.5)

	m = metrics.AppendEmpty()
	m.SetName("latency")
	m.SetUnit("s")
	h := m.SetEmptyHistogram()
	h.SetAggregationTemporality(pmetric.AggregationTemporalityCumulative)
	d := h.DataPoints().AppendEmpty()
	d.SetTimestamp(now)
	d.ExplicitBounds().FromRaw([]float64{1, 2})
	d.BucketCounts().FromRaw([]uint64{1, 0, 2})
	d.SetCount(3)
	d.SetSum(9)

	m = metrics.AppendEmpty()
	m.SetName("sizes")
	e := m.SetEmptyExponentialHistogram()
	e.SetAggregationTemporality(pmetric.AggregationTemporalityCumulative)
	x := e.DataPoints().AppendEmpty()
	x.SetTimestamp(now)
	x.SetScale(1)
	x.SetCount(3)
	x.SetSum(5)
	x.SetZeroCount(1)
	x.Positive().BucketCounts().FromRaw([]uint64{1, 1})
	return pmetricotlp.NewExportRequestFromMetrics(md)
}
