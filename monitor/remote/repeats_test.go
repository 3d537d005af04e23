// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/promslog"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

const (
	droppedMetric = "deucalion_remote_storage_dropped_samples_total"
	repeatsMetric = "deucalion_remote_storage_repeats_refused_total"
	stockEndpoint = "remote_write: [{url: 'http://stock.invalid', send_native_histograms: true, send_exemplars: true%s}]"
)

var (
	onlyV1        = remoteapi.MessageTypes{remoteapi.WriteV1MessageType}
	bothProtocols = remoteapi.MessageTypes{remoteapi.WriteV1MessageType, remoteapi.WriteV2MessageType}
)

// stock is Prometheus's receiver and head, without an out-of-order window.
type stock struct {
	http.Handler
	slow     atomic.Bool // Whether each request takes another second.
	t        *testing.T
	head     *tsdb.Head
	registry *prometheus.Registry
}

// newStockSolo returns a Shipper in simulated time, with more settings for its endpoint.
func newStockSolo(t *testing.T, protocols remoteapi.MessageTypes, more string, edit ...func(*ShipperOptions)) (*solo, *stock) {
	to := &stock{t: t, registry: prometheus.NewRegistry()}
	options := tsdb.DefaultHeadOptions()
	options.ChunkDirRoot, options.StripeSize, options.EnableExemplarStorage = t.TempDir(), 16, true
	options.MaxExemplars.Store(10)
	var err error
	to.head, err = tsdb.NewHead(to.registry, nil, nil, nil, options, nil)
	require.NoError(t, err)
	require.NoError(t, to.head.Init(math.MinInt64))
	t.Cleanup(func() { require.NoError(t, to.head.Close()) })
	to.Handler = remote.NewWriteHandler(promslog.NewNopLogger(), nil, to.head, protocols, false, false)
	s := newSolo(t, loadConfig(t, fmt.Sprintf(stockEndpoint, more)), append(edit, func(o *ShipperOptions) {
		o.Transport = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
			time.Sleep(time.Millisecond)
			if to.slow.Load() {
				time.Sleep(time.Second)
			}
			w := httptest.NewRecorder()
			to.ServeHTTP(w, r)
			return w.Result(), nil
		})
	})...)
	s.propose(entry.EncodeSettings(entry.Settings{MaxExemplars: 10, OutOfOrderWindow: time.Hour, MinVersion: entry.Level}))
	s.awaitPositions(1)
	return s, to
}

func (s *stock) samples() float64 {
	return testnode.Sum(s.t, s.registry, "prometheus_tsdb_head_samples_appended_total")
}

func (s *solo) addSamples(name string, samples ...storage.Sample) {
	for _, x := range samples {
		_, err := testnode.Write(s.t.Context(), s.log.FSM, s.log, func(b *fsm.Batch) {
			b.Series(labels.FromStrings("__name__", name))
			b.Add(x)
		})
		require.NoError(s.t, err)
	}
}

// failOver starts a new term once the queue has sent its samples, and before their position is
// recorded. It calls between while there is no leader.
func (s *solo) failOver(between func()) {
	time.Sleep(maxBatchDeadline + 200*time.Millisecond)
	s.resign()
	between()
	s.lead()
}

func gauge(buckets ...float64) *histogram.FloatHistogram {
	h := &histogram.FloatHistogram{CounterResetHint: histogram.GaugeType, PositiveBuckets: buckets}
	h.PositiveSpans = []histogram.Span{{Length: uint32(len(buckets))}}
	for _, count := range buckets {
		h.Count += count
	}
	return h
}

// Each of three leaders repeats the samples of the first one, in a request with a new sample.
func TestRepeatsCostNoNewSamples(t *testing.T) {
	stale := math.Float64frombits(value.StaleNaN)
	h, fh := tsdbutil.GenerateTestHistogram(1), tsdbutil.GenerateTestFloatHistogram(1)
	for name, repeated := range map[string][2]storage.Sample{
		"floats":                         {{V: 1}, {V: 2}},
		"padded gauge histogram":         {{FH: gauge(1, 2, 3)}, {FH: gauge(1, 2)}},
		"float marker of a histogram":    {{H: h}, {V: stale}},
		"marker of a histogram":          {{H: h}, {H: &histogram.Histogram{Sum: stale}}},
		"marker of a floating histogram": {{FH: fh}, {FH: &histogram.FloatHistogram{Sum: stale}}},
	} {
		for _, protocols := range []remoteapi.MessageTypes{bothProtocols, onlyV1} {
			t.Run(fmt.Sprint(name, protocols), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s, to := newStockSolo(t, protocols, "")
					repeated[0].T, repeated[1].T = 1000, 2000
					s.addSamples("repeated", repeated[0])
					if name != "floats" { // Only the newest sample of a histogram causes its own error.
						time.Sleep(time.Minute)
					}
					s.resign()
					s.addSamples("repeated", repeated[1])
					s.lead()
					for i := range 3 {
						s.failOver(func() { s.add(fmt.Sprint("new", i), 3000, 1) })
					}
					time.Sleep(time.Minute)
					require.EqualValues(t, 5, to.samples())
					require.Zero(t, s.metric(droppedMetric))
				})
			})
		}
	}
}

// The repeats take longer to split than the budget allows.
func TestLargeOverlapIsNoLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const series = 300
		s, to := newStockSolo(t, onlyV1, "")
		for at := range int64(2) {
			for i := range series {
				s.add(fmt.Sprint("m", i), 1000+at, 1)
			}
		}
		s.failOver(func() { to.slow.Store(true) })
		time.Sleep(3 * splitBudget)
		require.EqualValues(t, 2*series, to.samples())
		require.Zero(t, s.metric(droppedMetric))
		require.EqualValues(t, 2*series, s.metric("deucalion_remote_storage_repeats_unconfirmed_total"))
	})
}

// A client's retry puts a sample into the log twice, long after any failover.
func TestRetriedHistogramIsSentOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, to := newStockSolo(t, onlyV1, "")
		s.addSamples("h", storage.Sample{T: 1000, FH: gauge(1, 2, 3)}, storage.Sample{T: 2000, FH: gauge(1, 2)})
		time.Sleep(time.Minute)
		s.addSamples("h", storage.Sample{T: 2000, FH: gauge(1, 2)})
		s.add("new", 2000, 1)
		time.Sleep(time.Minute)
		require.EqualValues(t, 3, to.samples())
		require.Zero(t, s.metric(droppedMetric))
	})
}

// These samples are in the backlog of a new leader, but they are no repeats.
func TestLossesAfterFailoverCountAsDropped(t *testing.T) {
	now := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC).UnixMilli() // The start of simulated time.
	for name, c := range map[string]struct {
		config string
		lose   func(s *solo, to *stock)
		stored int
	}{
		"too old for the endpoint": {"", func(s *solo, to *stock) {
			app := to.head.Appender(s.t.Context())
			_, err := app.Append(0, labels.FromStrings("__name__", "other_sender"), now, 1)
			require.NoError(s.t, errors.Join(err, app.Commit()))
			s.add("m", now-90*minute, 1)
		}, 2},
		"late": {"", func(s *solo, _ *stock) {
			s.add("m", now, 1)
			s.lead()
			s.failOver(func() { s.add("m", now-1, 1) })
			s.resign()
		}, 2},
		"sample_age_limit": {", queue_config: {sample_age_limit: 1m}", func(s *solo, _ *stock) { s.add("m", now-2*minute, 1) }, 1},
		"custom buckets in 1.0": {"", func(s *solo, _ *stock) {
			s.addSamples("h", storage.Sample{T: now, H: tsdbutil.GenerateTestCustomBucketsHistogram(1)})
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, to := newStockSolo(t, bothProtocols, c.config)
				s.resign()
				c.lose(s, to)
				s.add("new", now, 1)
				s.lead()
				time.Sleep(time.Minute)
				require.EqualValues(t, c.stored, to.samples())
				require.EqualValues(t, 1, s.metric(droppedMetric))
				require.Zero(t, s.metric(repeatsMetric))
			})
		})
	}
}

// The exemplar's sample is in an earlier request than the repeat.
func TestResendKeepsExemplars(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, to := newStockSolo(t, bothProtocols, "")
		s.add("m", 1000, 1)
		time.Sleep(time.Minute)
		s.resign()
		s.add("repeated", 1000, 1)
		s.add("repeated", 2000, 1)
		s.lead()
		s.failOver(func() {
			_, err := testnode.Write(t.Context(), s.log.FSM, s.log, func(b *fsm.Batch) {
				b.Series(labels.FromStrings("__name__", "m"))
				b.Exemplar(exemplar.Exemplar{Labels: labels.FromStrings("trace_id", "a"), Value: 7, Ts: 1000, HasTs: true})
			})
			require.NoError(t, err)
		})
		time.Sleep(time.Minute)
		require.EqualValues(t, 1, s.metric(repeatsMetric))
		require.EqualValues(t, 1, testnode.Sum(t, to.registry, "prometheus_tsdb_exemplar_exemplars_appended_total"))
	})
}

func TestResponsesOfOtherReceivers(t *testing.T) {
	const repeat = "out of order sample for series {a=\"b\"}\n"
	for response, want := range map[string]struct{ rolledBack, repeats bool }{
		"400 Bad Request: a reason that no release has yet":                                       {true, false},
		"400 Bad Request: out of bounds: timestamp is too far in the future":                      {true, false},
		"400 Bad Request: (err-mimir-sample-out-of-order). The sample is from series m":           {false, true},
		"400 Bad Request: (err-mimir-sample-duplicate-timestamp). The sample is from series m":    {false, true},
		"400 Bad Request: per-user series limit of 5 exceeded (err-mimir-max-series-per-user)":    {false, false},
		"400 Bad Request: (err-mimir-duplicate-label-names), series: m":                           {false, false},
		"400 Bad Request: out of order samples are too old (err-mimir-sample-too-old), series: m": {false, false},
		"409 Conflict: store locally for endpoint : conflict":                                     {false, true},
		"409 Conflict: add 1 series: label set contains a label with empty name or value":         {false, false},
		"400 Bad Request: " + repeat + "rejected: 1 out_of_order; written: 2":                     {false, true},
		"400 Bad Request: " + repeat + "invalid metric name or labels, got {}":                    {false, false},
		"400 Bad Request: " + strings.Repeat(repeat, 100)[:maxBodyBytes]:                          {false, true},
	} {
		err := errors.New("server returned HTTP status " + response)
		require.Equal(t, want.rolledBack, mayBeRolledBack(remote.WriteResponseStats{}, err), response)
		require.Equal(t, want.repeats, refusesOnlyRepeats(err), response)
	}
}
