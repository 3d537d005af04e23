// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// While an endpoint is down, wide histograms wait in the log and not in memory.
func TestQueueHoldsFewWideHistograms(t *testing.T) {
	const count, buckets = 12, 500_000
	to := newSink(t)
	to.setStatus(http.StatusServiceUnavailable)
	s := newSolo(t, to.conf(t, "send_native_histograms: true"))
	s.awaitPositions(1)
	s.resign() // A feed without a backlog drains its queue anyway.
	ls := labels.FromStrings("__name__", "h")
	var want []string
	for at := range int64(count) {
		h := &histogram.Histogram{
			Schema: 8, Count: buckets, PositiveSpans: []histogram.Span{{Offset: -buckets / 2, Length: buckets}},
			PositiveBuckets: make([]int64, buckets),
		}
		h.PositiveBuckets[0] = 1
		_, err := testnode.Write(t.Context(), s.log.FSM, s.log, func(b *fsm.Batch) {
			b.Series(ls)
			b.Add(storage.Sample{T: 1000 + at, H: h})
		})
		require.NoError(t, err)
		want = append(want, fmt.Sprintf("%s %d histogram 0", ls, 1000+at))
	}
	s.lead()
	require.Eventually(t, func() bool { return to.attempts() > 10 }, testnode.Timeout, 5*time.Millisecond)
	pending := s.metric("prometheus_remote_storage_histograms_pending")
	require.Positive(t, pending)
	require.LessOrEqual(t, pending*buckets*8, float64(maxExcessBytes))

	to.setStatus(0)
	to.await(t, want...)
}
