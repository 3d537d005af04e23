// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package upgrade_test

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/url"
	"os"
	"path/filepath"
	"testing"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/test/client"
	"github.com/deucaliondb/deucalion/test/harness"
	"github.com/deucaliondb/deucalion/test/local"
)

const (
	hour = int64(3_600_000)
	// base is the timestamp of the first sample, 2026-01-01, in milliseconds.
	base = int64(1_767_225_600_000)
)

// fixtureEnv is the environment variable that enables the recording of fixtures. TestMakeFixture
// writes the data directory and the expected results to the directory that it names.
const fixtureEnv = "DEUCALION_FIXTURE"

// TestMakeFixture records the data directory of a release. Only test/scripts/fixture.sh runs it.
func TestMakeFixture(t *testing.T) {
	out := os.Getenv(fixtureEnv)
	if out == "" {
		t.Skip("only for test/scripts/fixture.sh")
	}
	most, early, config := newEndpoints(t)
	s := prepareNodeWithFlags(t, []string{"--enable-feature=st-storage", "--web.remote-write-receiver.replica-label=prometheus_replica"}, config)
	start(t, s)
	awaitLevel(t, s)
	importBlock(t, s, "old", -30*60)
	writeSamples(t, s, 0, 180)
	writeHAPair(t, s, 120, 180)
	deleteSamples(t, s, "counter", 30, 60)
	most.await(t, "counter", 36)
	early.await(t, "counter", 36)
	awaitPositionsPersisted(t, s, most, early)
	require.NoError(t, s.Stop()) // A clean shutdown takes a snapshot.
	early.startRejecting()
	start(t, s)
	writeSamples(t, s, 180, 240) // Everything from here on is only in the Raft log.
	writeHAPair(t, s, 180, 240)
	deleteSamples(t, s, "gone", 0, 240)
	writeOutOfOrder(t, s)
	importBlock(t, s, "older", -60*60)
	most.await(t, "counter", 48+4)
	awaitPositionsPersisted(t, s, most)
	most.startRejecting()
	writeUnsent(t, s)
	a := queryResults(t, s)
	a.Unshipped = unsentMetric
	require.NoError(t, s.Kill())
	require.Zero(t, most.samples(unsentMetric)+early.samples(unsentMetric))
	require.NotContains(t, a.Data, `{__name__="gone"}`)
	require.Greater(t, a.Data.Len(), 250)
	require.Len(t, a.Starts, 4)
	require.Len(t, a.Data[`{__name__="paired"}`], 24)
	require.Contains(t, string(a.Senders), `"name":"b"`)
	b, err := json.MarshalIndent(a, "", " ")
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(out, "answers.json"), b, 0o666))
	// A node deletes this directory at startup anyway.
	require.NoError(t, os.RemoveAll(filepath.Join(s.Dir, "live")))
	require.NoError(t, os.CopyFS(filepath.Join(out, "data"), os.DirFS(s.Dir)))
}

// awaitLevel waits until s has reached the highest log format level that this version supports.
func awaitLevel(t *testing.T, s *local.Server) {
	t.Helper()
	c := s.Client()
	defer c.Close()
	harness.Await(t, deadline, "the highest log format level", func(ctx context.Context) error {
		var status struct {
			Level uint32 `json:"level"`
		}
		err := c.Data(ctx, "/api/v1/cluster", nil, &status)
		if err == nil && status.Level != entry.Level {
			err = fmt.Errorf("%w: %d", errNotYet, status.Level)
		}
		return err
	})
}

func start(t *testing.T, s *local.Server) {
	t.Helper()
	require.NoError(t, s.Start())
	harness.WaitReady(t, s)
}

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

func testSeries(from, to int64) []prompb.TimeSeries {
	names := []string{"counter", "gone", "odd", "ints", "floats", "custom", "gauge"}
	out := make([]prompb.TimeSeries, len(names))
	for k, name := range names {
		ts := &out[k]
		ts.Labels = client.Labels("__name__", name)
		if name == "counter" {
			ts.Labels = client.Labels("__name__", name, "job", "ünicode", "le", "+Inf")
			ts.Exemplars = []prompb.Exemplar{{Labels: client.Labels("trace_id", fmt.Sprint(from)), Value: float64(from), Timestamp: base + from*60_000}}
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
				odd := []float64{math.Inf(1), math.Inf(-1), math.NaN(), math.Float64frombits(value.StaleNaN), math.Copysign(0, -1), math.SmallestNonzeroFloat64}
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
