// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pcommon"
	"go.opentelemetry.io/collector/pdata/pmetric"
	"go.opentelemetry.io/collector/pdata/pmetric/pmetricotlp"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

const minute = int64(60_000)

// startOf returns the start timestamp of a test sample. Counters reset every 50 minutes, and the
// metric "none" has no start timestamps.
func startOf(name string, t int64) int64 {
	switch name {
	case "none":
		return 0
	case "delta":
		return t - minute + 7
	default:
		return t - t%(50*minute) - 1234
	}
}

// rows returns series of every sample type, with one sample per minute in [from, to).
func rows(from, to int64) []prompb.TimeSeries {
	var out []prompb.TimeSeries
	for _, ls := range [][]prompb.Label{
		client.Labels("__name__", "counter"), client.Labels("__name__", "counter", "way", "read"), client.Labels("__name__", "delta"),
		client.Labels("__name__", "none"), client.Labels("__name__", "ints"), client.Labels("__name__", "floats"),
	} {
		x := prompb.TimeSeries{Labels: ls}
		for t := from; t < to; t += minute {
			i := t / minute % 50
			switch ls[0].Value {
			case "ints":
				x.Histograms = append(x.Histograms, prompb.FromIntHistogram(t, tsdbutil.GenerateTestHistogram(i)))
			case "floats":
				x.Histograms = append(x.Histograms, prompb.FromFloatHistogram(t, tsdbutil.GenerateTestFloatHistogram(i)))
			default:
				x.Samples = append(x.Samples, prompb.Sample{Timestamp: t, Value: float64(i*i + 1)})
			}
		}
		out = append(out, x)
	}
	return out
}

// writeOTLP sends a counter and a histogram, as an OpenTelemetry collector does.
func writeOTLP(t *testing.T, c *client.Client, began, at time.Time) {
	t.Helper()
	md := pmetric.NewMetrics()
	list := md.ResourceMetrics().AppendEmpty().ScopeMetrics().AppendEmpty().Metrics()
	sum := list.AppendEmpty()
	sum.SetName("otlp_requests")
	sum.SetEmptySum().SetIsMonotonic(true)
	sum.Sum().SetAggregationTemporality(pmetric.AggregationTemporalityCumulative)
	number := sum.Sum().DataPoints().AppendEmpty()
	number.SetIntValue(7)
	exp := list.AppendEmpty()
	exp.SetName("otlp_seconds")
	exp.SetEmptyExponentialHistogram().SetAggregationTemporality(pmetric.AggregationTemporalityCumulative)
	h := exp.ExponentialHistogram().DataPoints().AppendEmpty()
	h.SetCount(3)
	h.SetSum(5)
	h.Positive().BucketCounts().FromRaw([]uint64{1, 2})
	for _, p := range []interface {
		SetTimestamp(pcommon.Timestamp)
		SetStartTimestamp(pcommon.Timestamp)
	}{number, h} {
		p.SetTimestamp(pcommon.NewTimestampFromTime(at))
		p.SetStartTimestamp(pcommon.NewTimestampFromTime(began))
	}
	body, err := pmetricotlp.NewExportRequestFromMetrics(md).MarshalProto()
	require.NoError(t, err)
	resp, err := c.Do(t.Context(), http.MethodPost, "/api/v1/otlp/v1/metrics", http.Header{"Content-Type": {"application/x-protobuf"}}, body)
	require.NoError(t, err)
	require.NoError(t, resp.Err())
}
