// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// This fails if a new version of Prometheus breaks prompatch.QueueManager.
func TestQueueManagerIsReachable(t *testing.T) {
	s := newSolo(t, newSink(t).conf(t))
	q, err := s.openQueue(s.endpoints[0], s.endpoints[0].client.Load())
	require.NoError(t, err)
	require.NotNil(t, q.manager)
	require.True(t, q.close(t.Context()))
}

// With both protocol versions, all accepted data is delivered, and rejected samples are not.
func TestRemoteWriteAllTypes(t *testing.T) {
	for _, proto := range []string{"prometheus.WriteRequest", "io.prometheus.write.v2.Request"} {
		t.Run(proto, func(t *testing.T) {
			to := newSink(t)
			s := newSolo(t, to.conf(t, "protobuf_message: "+proto, "send_exemplars: true", "send_native_histograms: true",
				"metadata_config: {send_interval: 100ms}", `write_relabel_configs: [{source_labels: [__name__], regex: drop.*, action: drop}]`))
			_, err := s.log.Propose(t.Context(), entry.EncodeSettings(entry.Settings{MaxExemplars: 10, MinVersion: entry.Level}))
			require.NoError(t, err)
			s.awaitPositions(1)
			h, fh := tsdbutil.GenerateTestHistogram(3), tsdbutil.GenerateTestFloatHistogram(4)
			ls := labels.FromStrings("__name__", "h")
			_, err = testnode.Write(t.Context(), s.log.FSM, s.log, func(b *fsm.Batch) {
				b.Series(ls)
				b.Add(storage.Sample{T: 1000, H: h})
				b.Add(storage.Sample{T: 2000, FH: fh})
				b.Exemplar(exemplar.Exemplar{Labels: labels.FromStrings("trace_id", "a"), Value: 7, Ts: 1000, HasTs: true})
				b.Metadata("m", metadata.Metadata{Type: "gauge", Help: "help text"})
			})
			require.NoError(t, err)
			want := []string{
				fmt.Sprintf("%s 1000 histogram %v", ls, h.Sum), fmt.Sprintf("%s 2000 histogram %v", ls, fh.Sum), fmt.Sprintf("%s 1000 exemplar 7", ls),
				s.add("m", 1000, 1), s.add("m", 2000, math.Float64frombits(value.StaleNaN)), s.add("other", 1500, 2),
			}
			dropped := s.add("dropped", 1000, 1)
			rejected := s.add("m", 1000, 5)
			to.await(t, append(want, s.add("last", 1000, 1))...)
			require.Eventually(t, func() bool {
				to.mu.Lock()
				defer to.mu.Unlock()
				return to.metadata["m"] == "help text"
			}, testnode.Timeout, 10*time.Millisecond)
			require.NotContains(t, to.seen(), dropped)
			require.NotContains(t, to.seen(), rejected)
			require.Zero(t, to.duplicates())
			require.Positive(t, s.metric("prometheus_remote_storage_samples_total"))
			require.Positive(t, s.metric("prometheus_remote_storage_samples_dropped_total"))
			require.Equal(t, 2.0, s.metric("prometheus_remote_storage_highest_timestamp_in_seconds"))
		})
	}
}

// A position is recorded when it advances, but the entry that records it does not cause another.
func TestIdlePositionIsNotRecordedAgain(t *testing.T) {
	t.Parallel()
	to := newSink(t)
	s := newSolo(t, to.conf(t))
	s.awaitPositions(1)
	to.await(t, s.add("m", 1000, 1))
	applied, _ := s.log.FSM.Applied()
	position := func() uint64 {
		i, _ := s.log.FSM.MinSendPosition()
		return i
	}
	require.Eventually(t, func() bool { return position() >= applied }, testnode.Timeout, 10*time.Millisecond)
	recorded, _ := s.log.FSM.Applied()
	s.resign()
	s.lead() // A new term starts by recording the positions that have advanced.
	require.NoError(t, s.Stop(t.Context()))
	now, _ := s.log.FSM.Applied()
	require.Equal(t, recorded, now, "an idle cluster must not propose entries")
}

// Samples written while the endpoint is down are delivered once it is back, even in a later term.
// The position does not advance until then.
func TestRemoteWriteEndpointDown(t *testing.T) {
	to := newSink(t)
	to.setStatus(http.StatusServiceUnavailable)
	s := newSolo(t, to.conf(t))
	s.awaitPositions(1)
	var want []string
	for i := range 100 {
		want = append(want, s.add(fmt.Sprint("m", i%7), int64(1000+i), float64(i)))
	}
	require.Eventually(t, func() bool { return to.attempts() > 3 }, testnode.Timeout, 10*time.Millisecond)
	start, _ := s.log.FSM.MinSendPosition()
	require.Less(t, start, uint64(10))
	s.resign()
	s.lead()
	require.Empty(t, to.seen())
	to.setStatus(0)
	to.await(t, want...)
	require.Zero(t, to.duplicates())
}

// Entries that are no longer in the log are skipped and counted.
func TestCompactedEntriesAreSkipped(t *testing.T) {
	to := newSink(t)
	to.setStatus(http.StatusServiceUnavailable)
	s := newSolo(t, to.conf(t))
	s.awaitPositions(1)
	s.resign()
	compacted := s.add("m", 1000, 1)
	retained := s.add("m", 2000, 2)
	s.log.Truncate()
	to.setStatus(0)
	s.lead()
	to.await(t, retained)
	require.NotContains(t, to.seen(), compacted)
	require.Positive(t, s.metric("deucalion_remote_storage_skipped_entries_total"))
}

// A new endpoint starts at the reload, a changed endpoint keeps its position, and a removed endpoint
// receives nothing more.
func TestRemoteWriteReload(t *testing.T) {
	a, b := newSink(t), newSink(t)
	s := newSolo(t, a.conf(t, "name: a"))
	s.awaitPositions(1)
	first := s.add("m", 1000, 1)
	a.await(t, first)

	both := func(extra string) string {
		return fmt.Sprintf("global: {external_labels: {cluster: x}}\nremote_write:\n"+
			"- {name: a, url: '%s', queue_config: {batch_send_deadline: 60ms}%s}\n"+
			"- {url: '%s', queue_config: {batch_send_deadline: 50ms}}\n", a.URL, extra, b.URL)
	}
	require.NoError(t, s.ApplyConfig(loadConfig(t, both(""))))
	s.awaitPositions(2)
	s.add("m", 2000, 2)
	second := `{__name__="m", cluster="x"} 2000 2`
	a.await(t, second)
	b.await(t, second)
	require.NotContains(t, b.seen(), `{__name__="m", cluster="x"} 1000 1`)
	require.Zero(t, a.duplicates())

	require.Error(t, s.ApplyConfig(loadConfig(t, both("")+fmt.Sprintf("- {url: '%s', queue_config: {batch_send_deadline: 50ms}}\n", b.URL))),
		"duplicate sections must be rejected")
	require.NoError(t, s.ApplyConfig(a.conf(t, "name: a")))
	at := int64(2000)
	// The next few samples may still be sent with the old configuration.
	require.Eventually(t, func() bool {
		at++
		s.add("probe", at, 0)
		for sample := range a.seen() {
			if strings.HasPrefix(sample, `{__name__="probe"} `) {
				return true
			}
		}
		return false
	}, testnode.Timeout, 20*time.Millisecond)
	a.await(t, s.add("m", 3000, 3), s.add("n", 3000, 4))
	require.NotContains(t, b.seen(), `{__name__="m", cluster="x"} 3000 3`)
	require.Zero(t, a.duplicates())
}

// A removed endpoint still receives its backlog.
func TestRemovedEndpointIsDrained(t *testing.T) {
	to := newSink(t)
	to.setStatus(http.StatusServiceUnavailable)
	s := newSolo(t, to.conf(t), func(o *ShipperOptions) { o.FlushDeadline = testnode.Timeout })
	s.awaitPositions(1)
	want := []string{s.add("m", 1000, 1)}
	require.Eventually(t, func() bool { return to.attempts() > 0 }, testnode.Timeout, 5*time.Millisecond)
	want = append(want, s.add("m", 2000, 2)) // Stays in the log, because the feed waits for its queue.
	require.NoError(t, s.ApplyConfig(loadConfig(t, "remote_write: [{url: '"+newSink(t).URL+"'}]")))
	s.awaitPositions(2)
	to.setStatus(0)
	to.await(t, want...)
}

// A single node drops rejected samples, as Prometheus does.
func TestRejectedSamplesAreDropped(t *testing.T) {
	to := newSink(t)
	to.setStatus(http.StatusUnauthorized)
	s := newSolo(t, to.conf(t))
	s.awaitPositions(1)
	s.add("m", 1000, 1)
	require.Eventually(t, func() bool { return s.metric("deucalion_remote_storage_dropped_samples_total") == 1 }, testnode.Timeout, 5*time.Millisecond)
	require.Equal(t, 1, to.attempts())
}

// Stop records the final position, so that nothing is sent again after a restart.
func TestStopRecordsPositions(t *testing.T) {
	to := newSink(t)
	s := newSolo(t, to.conf(t))
	s.awaitPositions(1)
	var last string
	for i := range 50 {
		last = s.add("m", int64(1000+i), float64(i))
	}
	applied, _ := s.log.FSM.Applied()
	to.await(t, last)
	require.NoError(t, s.Stop(t.Context()))
	position, ok := s.log.FSM.MinSendPosition()
	require.True(t, ok)
	require.GreaterOrEqual(t, position, applied)
	s.lead() // Has no effect after Stop.
	s.add("m", 9000, 1)
	require.NotContains(t, to.seen(), `{__name__="m"} 9000 1`)
}

// Stop returns before its context is done, even if an endpoint has asked to retry in an hour. It
// still records the positions of the other endpoints.
func TestStopHonorsDeadline(t *testing.T) {
	t.Parallel()
	dead := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "3600")
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer dead.Close()
	to := newSink(t)
	s := newSolo(t, to.conf(t, "name: live\n- {name: dead, url: '"+dead.URL+"'}"))
	s.awaitPositions(2)
	to.await(t, s.add("m", 1000, 1))
	written, _ := s.log.FSM.Applied()
	require.Eventually(t, func() bool { return s.metric("prometheus_remote_storage_samples_pending") > 0 }, testnode.Timeout, 5*time.Millisecond)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	began := time.Now()
	require.NoError(t, s.Stop(ctx))
	require.Less(t, time.Since(began), 5*time.Second, "Stop waited for the flush deadline")
	require.GreaterOrEqual(t, s.log.FSM.SendPositions()["name:live"], written)
	require.Less(t, s.log.FSM.SendPositions()["name:dead"], written)
}

// With Remote-Write 2.0, the series that a scrape adds have their type and help.
func TestReportSeriesHaveMetadata(t *testing.T) {
	to := newSink(t)
	s := newSolo(t, to.conf(t, "protobuf_message: io.prometheus.write.v2.Request"))
	s.awaitPositions(1)
	to.await(t, s.add("up", 1000, 1))
	to.mu.Lock()
	defer to.mu.Unlock()
	require.Contains(t, to.metadata["up"], "Health of the scrape target")
}
