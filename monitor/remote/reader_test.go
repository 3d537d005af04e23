// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/internal/libmetrics"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

func readerFSM(t *testing.T, from, to int64) *fsm.FSM {
	t.Helper()
	l := testnode.NewSolo(t)
	_, err := testnode.Write(t.Context(), l.FSM, l, func(b *fsm.Batch) {
		b.Series(labels.FromStrings("__name__", "m"))
		for i := from; i <= to; i++ {
			b.Add(storage.Sample{T: i, V: float64(i)})
		}
	})
	require.NoError(t, err)
	return l.FSM
}

// queryTimestamps returns the timestamps of the metric m, and the number of warnings.
func queryTimestamps(t *testing.T, q promstorage.SampleAndChunkQueryable) (ts []int64, warnings int) {
	t.Helper()
	x, err := q.Querier(0, 100)
	require.NoError(t, err)
	defer x.Close()
	set := x.Select(t.Context(), true, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", "m"))
	for set.Next() {
		for it := set.At().Iterator(nil); it.Next() != chunkenc.ValNone; {
			at, v := it.At()
			require.Equal(t, float64(at), v)
			ts = append(ts, at)
		}
	}
	require.NoError(t, set.Err())
	return ts, len(set.Warnings())
}

func TestReaderMerges(t *testing.T) {
	local, remoteFSM := readerFSM(t, 10, 14), readerFSM(t, 1, 12)
	handler := remote.NewReadHandler(testnode.Logger(t), nil, remoteFSM.ExactQueryable(), func() config.Config { return config.DefaultConfig }, 1e6, 10, 1<<20)
	var requests atomic.Int32
	var broken atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		if broken.Load() {
			http.Error(w, "broken", http.StatusInternalServerError)
			return
		}
		handler.ServeHTTP(w, r)
	}))
	defer server.Close()
	reg := prometheus.NewPedanticRegistry()
	reg.MustRegister(libmetrics.Global())
	r := NewReader(local, local, testnode.Logger(t))
	recent := []int64{10, 11, 12, 13, 14}
	all := append([]int64{1, 2, 3, 4, 5, 6, 7, 8, 9}, recent...)

	got, _ := queryTimestamps(t, r)
	require.Equal(t, recent, got)
	section := fmt.Sprintf("remote_read: [{url: '%s'}]\n", server.URL)
	require.NoError(t, r.ApplyConfig(loadConfig(t, section)))
	require.Zero(t, requests.Load())
	got, warnings := queryTimestamps(t, r)
	require.Equal(t, all, got)
	require.Zero(t, warnings)
	require.EqualValues(t, 1, requests.Load())
	require.Positive(t, testnode.Sum(t, reg, "prometheus_remote_read_client_queries_total"))

	broken.Store(true)
	got, warnings = queryTimestamps(t, r)
	require.Equal(t, recent, got)
	require.Equal(t, 1, warnings, "an endpoint's error must become a warning")
	broken.Store(false)

	require.Error(t, r.ApplyConfig(loadConfig(t, section[:len(section)-2]+fmt.Sprintf(", {url: '%s'}]\n", server.URL))), "duplicate sections must be rejected")
	require.NoError(t, r.ApplyConfig(loadConfig(t, "")))
	before := requests.Load()
	got, _ = queryTimestamps(t, r)
	require.Equal(t, recent, got)
	require.Equal(t, before, requests.Load())

	// A range that local data covers is not read remotely, except for the first hours, in which
	// local data may be incomplete.
	require.NoError(t, r.ApplyConfig(loadConfig(t, section)))
	const margin = 4 * 3600 * 1000
	for mint, more := range map[int64]int32{11: 1, 10 + margin: 1, 11 + margin: 0} {
		before = requests.Load()
		x, err := r.Querier(mint, 20+margin)
		require.NoError(t, err)
		set := x.Select(t.Context(), true, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", "m"))
		require.Equal(t, mint == 11, set.Next())
		require.NoError(t, set.Err())
		require.NoError(t, x.Close())
		require.Equal(t, before+more, requests.Load(), "from %d", mint)
	}
}

// The function info selects again after it has read the series of its argument.
func TestInfoOverRemoteRead(t *testing.T) {
	stored := testnode.NewSolo(t)
	_, err := testnode.Write(t.Context(), stored.FSM, stored, func(b *fsm.Batch) {
		b.Series(labels.FromStrings("__name__", "orders", "instance", "a", "job", "shop"))
		b.Add(storage.Sample{T: 10, V: 3})
		b.Series(labels.FromStrings("__name__", "target_info", "instance", "a", "job", "shop", "version", "7"))
		b.Add(storage.Sample{T: 10, V: 1})
	})
	require.NoError(t, err)
	defaults := func() config.Config { return config.DefaultConfig }
	server := httptest.NewServer(remote.NewReadHandler(testnode.Logger(t), nil, stored.FSM.ExactQueryable(), defaults, 1e6, 10, 1<<20))
	defer server.Close()
	local := readerFSM(t, 10, 14)
	r := NewReader(local, local, testnode.Logger(t))
	require.NoError(t, r.ApplyConfig(loadConfig(t, fmt.Sprintf("remote_read: [{url: '%s', read_recent: true}]\n", server.URL))))
	engine := promql.NewEngine(promql.EngineOpts{
		MaxSamples: 100, Timeout: time.Minute, Parser: parser.NewParser(parser.Options{EnableExperimentalFunctions: true}),
	})
	q, err := engine.NewInstantQuery(t.Context(), r, nil, "info(orders)", time.UnixMilli(20))
	require.NoError(t, err)
	defer q.Close()
	result := q.Exec(t.Context())
	require.NoError(t, result.Err)
	require.Contains(t, result.String(), `version="7"`)
}

// A response that Prometheus's client panics on fails only its endpoint. The test covers a label that
// causes a panic and one that only exceeds the limit, each with one endpoint and with two.
func TestReaderSurvivesOversizedLabels(t *testing.T) {
	local := readerFSM(t, 10, 14)
	for name, size := range map[string]int{"panic": 16<<20 + 1, "too long": 1 << 20} {
		for _, endpoints := range []int{1, 2} {
			t.Run(fmt.Sprint(name, " ", endpoints), func(t *testing.T) {
				response := marshalRead(t, strings.Repeat("x", size))
				section := "remote_read:\n"
				for range endpoints {
					server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
						w.Header().Set("Content-Type", "application/x-protobuf")
						_, _ = w.Write(response)
					}))
					defer server.Close()
					section += fmt.Sprintf("- {url: '%s', read_recent: true}\n", server.URL)
				}
				r := NewReader(local, local, testnode.Logger(t))
				require.NoError(t, r.ApplyConfig(loadConfig(t, section)))
				got, warnings := queryTimestamps(t, r)
				require.Equal(t, []int64{10, 11, 12, 13, 14}, got)
				require.Positive(t, warnings)
			})
		}
	}
}

func marshalRead(t *testing.T, text string) []byte {
	series := &prompb.TimeSeries{
		Labels:  []prompb.Label{{Name: "__name__", Value: "m"}, {Name: "text", Value: text}},
		Samples: []prompb.Sample{{Timestamp: 1, Value: 1}},
	}
	b, err := (&prompb.ReadResponse{Results: []*prompb.QueryResult{{Timeseries: []*prompb.TimeSeries{series}}}}).Marshal()
	require.NoError(t, err)
	return snappy.Encode(nil, b)
}

// The endpoint responds only after the query has told the scheduler that it waits.
func TestSlowEndpointStallsQuery(t *testing.T) {
	local, response, stalled := readerFSM(t, 10, 14), marshalRead(t, "x"), make(chan struct{})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		select {
		case <-stalled:
		case <-t.Context().Done():
		}
		w.Header().Set("Content-Type", "application/x-protobuf")
		_, _ = w.Write(response)
	}))
	t.Cleanup(server.Close)
	r := NewReader(local, local, testnode.Logger(t))
	require.NoError(t, r.ApplyConfig(loadConfig(t, fmt.Sprintf("remote_read: [{url: '%s'}]\n", server.URL))))
	ctx, task := cpu.NewScheduler(cpu.Count).Begin(t.Context(), cpu.TaskOptions{Stalled: sync.OnceFunc(func() { close(stalled) })})
	defer task.End()
	q, err := r.Querier(0, 100)
	require.NoError(t, err)
	defer q.Close()
	set := q.Select(ctx, true, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", "m"))
	require.True(t, set.Next())
	require.Empty(t, set.Warnings())
}
