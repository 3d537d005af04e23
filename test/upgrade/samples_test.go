// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"fmt"
	"math"
	"net/url"
	"testing"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// writeSamples writes the series of testSeries for the minutes [from, to), ten minutes per request.
// Start timestamps are sent with remote write 2.0, and everything else with 1.0.
func writeSamples(t *testing.T, s *local.Server, from, to int64) {
	t.Helper()
	c := s.Client()
	defer c.Close()
	for ; from < to; from += 10 {
		require.NoError(t, c.WriteStarts(t.Context(), testSeries(from, from+10), startTimestamp))
		send(t, s, &prompb.WriteRequest{
			Timeseries: testSeries(from, from+10),
			Metadata: []prompb.MetricMetadata{
				{MetricFamilyName: "counter", Type: prompb.MetricMetadata_COUNTER, Help: "Counts, with ü.", Unit: "seconds"},
				{MetricFamilyName: "ints", Type: prompb.MetricMetadata_HISTOGRAM, Help: fmt.Sprint("hour ", from/60)},
			},
		})
	}
}

// startTimestamp returns the start timestamp of a sample at time t, or 0 if it has none. The
// counter and the counter histograms reset every hour.
func startTimestamp(name string, t int64) int64 {
	switch name {
	case "counter", "ints", "floats", "custom":
		return t - t%hour - 5
	}
	return 0
}

func send(t *testing.T, s *local.Server, r *prompb.WriteRequest) {
	t.Helper()
	raw, err := r.Marshal()
	require.NoError(t, err)
	c := s.Client()
	defer c.Close()
	resp, err := c.WriteBody(t.Context(), snappy.Encode(nil, raw))
	require.NoError(t, err)
	require.NoError(t, resp.Err())
}

// testSeries returns a series of each sample type, with a sample every five minutes. from and to
// are minutes after base.
func testSeries(from, to int64) []prompb.TimeSeries {
	names := []string{"counter", "gone", "odd", "ints", "floats", "custom", "gauge"}
	out := make([]prompb.TimeSeries, len(names))
	for k, name := range names {
		ts := &out[k]
		ts.Labels = client.Labels("__name__", name)
		if name == "counter" {
			ts.Labels = client.Labels("__name__", name, "job", "ünicode", "le", "+Inf")
			ts.Exemplars = []prompb.Exemplar{{
				Labels: client.Labels("trace_id", fmt.Sprint(from)), Value: float64(from), Timestamp: base + from*60_000,
			}}
		}
		for i := from; i < to; i += 5 {
			at := base + i*60_000
			switch name {
			case "ints":
				ts.Histograms = append(ts.Histograms, prompb.FromIntHistogram(at, tsdbutil.GenerateTestHistogram(i)))
			case "floats":
				ts.Histograms = append(ts.Histograms, prompb.FromFloatHistogram(at, tsdbutil.GenerateTestFloatHistogram(i)))
			case "custom":
				ts.Histograms = append(ts.Histograms, prompb.FromIntHistogram(at, tsdbutil.GenerateTestCustomBucketsHistogram(i)))
			case "gauge":
				ts.Histograms = append(ts.Histograms, prompb.FromFloatHistogram(at, tsdbutil.GenerateTestGaugeFloatHistogram(i)))
			case "odd":
				odd := []float64{
					math.Inf(1), math.Inf(-1), math.NaN(), math.Float64frombits(value.StaleNaN),
					math.Copysign(0, -1), math.SmallestNonzeroFloat64,
				}
				ts.Samples = append(ts.Samples, prompb.Sample{Timestamp: at, Value: odd[i/5%int64(len(odd))]})
			default:
				ts.Samples = append(ts.Samples, prompb.Sample{Timestamp: at, Value: float64(i) * 1.1})
			}
		}
	}
	return out
}

// writeHAPair writes one series alternately from the two replicas of an HA pair. The second replica
// is the standby.
func writeHAPair(t *testing.T, s *local.Server, from, to int64) {
	t.Helper()
	for ; from < to; from += 5 {
		for i, replica := range []string{"a", "b"} {
			send(t, s, &prompb.WriteRequest{Timeseries: []prompb.TimeSeries{{
				Labels:  client.Labels("__name__", "paired", "prometheus_replica", replica),
				Samples: []prompb.Sample{{Timestamp: base + (from+int64(i))*60_000, Value: float64(from)}},
			}}})
		}
	}
}

// writeOutOfOrder writes four samples of a new series, newest first.
func writeOutOfOrder(t *testing.T, s *local.Server) {
	t.Helper()
	ts := prompb.TimeSeries{Labels: client.Labels("__name__", "counter", "job", "late")}
	for _, i := range []int64{239, 200, 170, 150} {
		ts.Samples = []prompb.Sample{{Timestamp: base + i*60_000 + 500, Value: float64(i)}}
		send(t, s, &prompb.WriteRequest{Timeseries: []prompb.TimeSeries{ts}})
	}
}

func deleteSamples(t *testing.T, s *local.Server, name string, from, to int64) {
	t.Helper()
	c := s.Client()
	defer c.Close()
	require.NoError(t, c.Delete(t.Context(), url.Values{
		"match[]": {name}, "start": {client.Seconds(base + from*60_000)}, "end": {client.Seconds(base + to*60_000)},
	}))
}
