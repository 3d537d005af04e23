// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// startWithWindow returns a Shipper whose cluster stores late samples. Its endpoint takes a request
// in Remote-Write 2.0 for an empty one, as Prometheus 2 does.
func startWithWindow(t *testing.T) (*solo, *sink) {
	t.Helper()
	s, to := newSimulatedSolo(t, "remote_write: [{url: 'http://sink.invalid', send_native_histograms: true}]")
	s.resign()
	_, err := s.log.Propose(t.Context(), entry.EncodeSettings(entry.Settings{OutOfOrderWindow: time.Hour, MinVersion: entry.Level}))
	require.NoError(t, err)
	s.endpoints[0].client.Load().Client.Transport = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		if !strings.Contains(r.Header.Get("Content-Type"), "v2") {
			to.ServeHTTP(w, r)
		}
		return w.Result(), nil
	})
	s.lead()
	return s, to
}

// writeLate writes one late sample per second between others, for the duration d.
func writeLate(s *solo, d time.Duration) (inOrder, late []string) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second) {
		now := time.Now().UnixMilli()
		inOrder = append(inOrder, s.add("parallel", now, 1))
		late = append(late, s.add("parallel", now-500, 2))
		inOrder = append(inOrder, s.add("other", now, 3))
	}
	return inOrder, late
}

func TestLateSamplesFailNoOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, to := startWithWindow(t)
		to.ordered = map[string]int64{}
		inOrder, late := writeLate(s, 2*lateTrialInterval+time.Minute)
		to.await(t, inOrder...)
		time.Sleep(time.Minute)
		require.Len(t, to.seen(), len(inOrder))
		require.EqualValues(t, len(late), s.metric("deucalion_remote_storage_dropped_samples_total"))

		// The next trial finds out that the endpoint has been given a window.
		to.mu.Lock()
		to.ordered = nil
		to.mu.Unlock()
		time.Sleep(lateTrialInterval)
		_, late = writeLate(s, time.Minute)
		to.await(t, late...)
	})
}

func TestLateSamplesReachEndpointWithWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, to := startWithWindow(t)
		inOrder, late := writeLate(s, 2*lateTrialInterval)
		now := time.Now().UnixMilli()
		h, fh := tsdbutil.GenerateTestHistogram(1), tsdbutil.GenerateTestFloatHistogram(1)
		for _, x := range []storage.Sample{{T: now, H: h}, {T: now - 1, H: h}, {T: now - 2, FH: fh}} {
			_, err := testnode.Write(t.Context(), s.log.FSM, s.log, func(b *fsm.Batch) {
				b.Series(labels.FromStrings("__name__", "h"))
				b.Add(x)
			})
			require.NoError(t, err)
			late = append(late, fmt.Sprintf(`{__name__="h"} %d histogram %v`, x.T, h.Sum))
		}
		written := time.Now()
		to.await(t, append(inOrder, late...)...)
		require.Less(t, time.Since(written), 5*time.Second, "trials must not cause a backlog")
		require.Zero(t, to.duplicates())
		require.Zero(t, s.metric("deucalion_remote_storage_dropped_samples_total"))
	})
}
