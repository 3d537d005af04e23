// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"fmt"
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
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// After a failover, Prometheus's receiver gets the new data of a request that repeats samples.
func TestOverlapIsResent(t *testing.T) {
	t.Parallel()
	registry, options := prometheus.NewRegistry(), tsdb.DefaultOptions()
	options.EnableExemplarStorage, options.MaxExemplars = true, 10
	db, err := tsdb.Open(t.TempDir(), nil, registry, options, nil)
	require.NoError(t, err)
	defer db.Close()
	app := db.Appender(t.Context())
	_, err = app.Append(0, labels.FromStrings("__name__", "m0"), 1018, 18)
	require.NoError(t, err)
	require.NoError(t, app.Commit())
	protocols := remoteapi.MessageTypes{remoteapi.WriteV1MessageType, remoteapi.WriteV2MessageType}
	receiver := remote.NewWriteHandler(promslog.NewNopLogger(), nil, db, protocols, false, false)
	var requests atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		receiver.ServeHTTP(w, r)
	}))
	defer server.Close()

	const items = 33
	s := newSolo(t, loadConfig(t, fmt.Sprintf("remote_write: [{url: %q, send_exemplars: true, send_native_histograms: true, "+
		"queue_config: {max_samples_per_send: %d}}]", server.URL, items)))
	_, err = s.log.Propose(t.Context(), entry.EncodeSettings(entry.Settings{MaxExemplars: 10, MinVersion: entry.Level}))
	require.NoError(t, err)
	s.awaitPositions(1)
	s.resign()
	for i := range 30 {
		s.add(fmt.Sprint("m", i%3), int64(1000+i), float64(i))
	}
	_, err = testnode.Write(t.Context(), s.log.FSM, s.log, func(b *fsm.Batch) {
		b.Series(labels.FromStrings("__name__", "h"))
		b.Add(storage.Sample{T: 1000, H: tsdbutil.GenerateTestHistogram(3)})
		b.Add(storage.Sample{T: 2000, FH: tsdbutil.GenerateTestFloatHistogram(4)})
		b.Exemplar(exemplar.Exemplar{Labels: labels.FromStrings("trace_id", "a"), Value: 7, Ts: 1000, HasTs: true})
	})
	require.NoError(t, err)
	s.lead()
	const repeats = 6
	require.Eventually(t, func() bool {
		return s.metric("deucalion_remote_storage_repeats_refused_total") == repeats
	}, testnode.Timeout, 10*time.Millisecond)
	require.EqualValues(t, items-repeats-1, testnode.Sum(t, registry, "prometheus_tsdb_head_samples_appended_total"))
	require.EqualValues(t, 1, testnode.Sum(t, registry, "prometheus_tsdb_exemplar_exemplars_appended_total"))
	require.Zero(t, s.metric("deucalion_remote_storage_dropped_samples_total"))
	require.EqualValues(t, 2, requests.Load())
}

// However a receiver without 2.0 responds to it, the loss is counted, and later samples arrive.
func TestOverlapWithoutV2IsCounted(t *testing.T) {
	for _, status := range []int{http.StatusNoContent, http.StatusBadRequest, http.StatusUnsupportedMediaType, http.StatusInternalServerError} {
		synctest.Test(t, func(t *testing.T) {
			s, to := newSimulatedSolo(t, "remote_write: [{url: 'http://sink.invalid', queue_config: {max_shards: 1}}]")
			s.resign()
			s.add("m", 1000, 1)
			s.add("n", 1000, 1)
			var overlapEnded atomic.Bool
			s.endpoints[0].client.Load().Client.Transport = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
				w := httptest.NewRecorder()
				switch {
				case strings.Contains(r.Header.Get("Content-Type"), "v2"):
					w.WriteHeader(status)
				case overlapEnded.Load():
					to.ServeHTTP(w, r)
				default:
					http.Error(w, "out of bounds", http.StatusBadRequest)
				}
				return w.Result(), nil
			})
			s.lead()
			time.Sleep(30 * time.Second)
			require.EqualValues(t, 2, s.metric("deucalion_remote_storage_dropped_samples_total"), "status %d", status)
			overlapEnded.Store(true)
			to.await(t, s.add("m", 2000, 2))
		})
	}
}
