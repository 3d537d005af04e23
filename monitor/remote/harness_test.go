// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/promslog"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/monitor/appender/writers"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// sink is a fake remote-write endpoint that records what it receives.
type sink struct {
	*httptest.Server

	mu       sync.Mutex // Protects the fields below.
	got      map[string]int
	metadata map[string]string
	status   int // If nonzero, every request fails with this status.
	tries    int
	// Latest timestamp by series. If not nil, requests with older samples are rejected.
	ordered map[string]int64
}

func newSink(t *testing.T) *sink {
	s := &sink{got: map[string]int{}, metadata: map[string]string{}}
	s.Server = httptest.NewServer(s)
	t.Cleanup(s.Close)
	return s
}

// ServeHTTP accepts Remote-Write 1.0 and 2.0.
func (s *sink) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	status := s.status
	s.tries++
	s.mu.Unlock()
	if status != 0 {
		http.Error(w, "injected failure", status)
		return
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if strings.Contains(r.Header.Get("Content-Type"), "io.prometheus.write.v2") {
		s.receiveV2(w, body)
		return
	}
	req, err := remote.DecodeWriteRequest(strings.NewReader(string(body)))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	b := labels.NewScratchBuilder(0)
	if s.ordered != nil {
		next := maps.Clone(s.ordered)
		for _, ts := range req.Timeseries {
			ls := ts.ToLabels(&b, nil).String()
			for _, x := range ts.Samples {
				if x.Timestamp < next[ls] {
					http.Error(w, "out of order sample", http.StatusBadRequest)
					return
				}
				next[ls] = x.Timestamp
			}
		}
		s.ordered = next
	}
	for _, ts := range req.Timeseries {
		ls := ts.ToLabels(&b, nil).String()
		for _, x := range ts.Samples {
			s.got[fmt.Sprintf("%s %d %v", ls, x.Timestamp, x.Value)]++
		}
		for _, x := range ts.Histograms {
			s.got[fmt.Sprintf("%s %d histogram %v", ls, x.Timestamp, x.Sum)]++
		}
		for _, x := range ts.Exemplars {
			s.got[fmt.Sprintf("%s %d exemplar %v", ls, x.Timestamp, x.Value)]++
		}
	}
	for _, m := range req.Metadata {
		s.metadata[m.MetricFamilyName] = m.Help
	}
}

func (s *sink) receiveV2(w http.ResponseWriter, body []byte) {
	req, err := remote.DecodeWriteV2Request(strings.NewReader(string(body)))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	b := labels.NewScratchBuilder(0)
	stats := remote.WriteResponseStats{Confirmed: true}
	for _, ts := range req.Timeseries {
		ls, err := ts.ToLabels(&b, req.Symbols)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		for _, x := range ts.Samples {
			s.got[fmt.Sprintf("%s %d %v", ls, x.Timestamp, x.Value)]++
		}
		for _, x := range ts.Histograms {
			s.got[fmt.Sprintf("%s %d histogram %v", ls, x.Timestamp, x.Sum)]++
		}
		for _, x := range ts.Exemplars {
			s.got[fmt.Sprintf("%s %d exemplar %v", ls, x.Timestamp, x.Value)]++
		}
		stats.Samples, stats.Histograms, stats.Exemplars = stats.Samples+len(ts.Samples), stats.Histograms+len(ts.Histograms), stats.Exemplars+len(ts.Exemplars)
		if ts.Metadata.Type != writev2.Metadata_METRIC_TYPE_UNSPECIFIED {
			s.metadata[ls.Get("__name__")] = req.Symbols[ts.Metadata.HelpRef]
		}
	}
	stats.SetHeaders(w)
	w.WriteHeader(http.StatusNoContent)
}

func (s *sink) setStatus(status int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.status = status
}

func (s *sink) seen() map[string]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.got)
}

func (s *sink) attempts() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tries
}

// duplicates returns the number of samples that were received again.
func (s *sink) duplicates() (n int) {
	for _, times := range s.seen() {
		n += times - 1
	}
	return n
}

// await waits until all of want has been received.
func (s *sink) await(t *testing.T, want ...string) {
	t.Helper()
	var missing []string
	ok := func() bool {
		got := s.seen()
		missing = missing[:0]
		for _, x := range want {
			if got[x] == 0 {
				missing = append(missing, x)
			}
		}
		return len(missing) == 0
	}
	end := time.Now().Add(testnode.Timeout)
	for !ok() {
		if time.Now().After(end) {
			require.Empty(t, missing[:min(5, len(missing))], "%d of %d are missing", len(missing), len(want))
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// conf returns a configuration with one remote_write section for the sink. more holds additional
// lines for that section.
func (s *sink) conf(t *testing.T, more ...string) *config.Config {
	t.Helper()
	return loadConfig(t, fmt.Sprintf("remote_write:\n- url: %s/\n  queue_config: {batch_send_deadline: 50ms, min_backoff: 10ms, max_backoff: 100ms}\n  %s\n",
		s.URL, strings.Join(more, "\n  ")))
}

func loadConfig(t *testing.T, text string) *config.Config {
	t.Helper()
	c, err := config.Load(text, promslog.NewNopLogger())
	require.NoError(t, err, text)
	return c
}

// solo is a Shipper on a testnode.Solo.
type solo struct {
	*Shipper
	t        *testing.T
	log      *testnode.Solo
	registry *prometheus.Registry
	resign   func()
}

func loneCluster(log *testnode.Solo) Cluster {
	n := testnode.Lone("self")
	return Cluster{
		Log: log, Roster: n, Reporter: n, Health: n, RPC: n, Agreement: rollout.NewRegistry(n.ID()),
		WhileLeading: log.WhileLeading, Propose: log.Propose, Ready: n.Ready,
	}
}

// noIslands is a cluster that has never had an outage.
type noIslands struct{}

func (noIslands) Outages() []writers.Range                            { return nil }
func (noIslands) AwaitMerges(context.Context, writers.Range) bool     { return false }
func (noIslands) AwaitReturn(context.Context, string, time.Time) bool { return false }

func newSolo(t *testing.T, c *config.Config, options ...func(*ShipperOptions)) *solo {
	t.Helper()
	s := &solo{t: t, log: testnode.NewSolo(t), registry: prometheus.NewRegistry(), resign: func() {}}
	o := ShipperOptions{
		Cluster: loneCluster(s.log), Islands: noIslands{},
		FSM: s.log.FSM, Dir: t.TempDir(), FlushDeadline: 6 * time.Second, Logger: testnode.Logger(t), Registerer: s.registry,
	}
	for _, apply := range options {
		apply(&o)
	}
	var err error
	s.Shipper, err = NewShipper(o)
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, s.Stop(context.Background()))
		s.resign()
	})
	require.NoError(t, s.ApplyConfig(c))
	s.lead()
	return s
}

// lead starts a leadership term, which lasts until resign is called.
func (s *solo) lead() {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.log.Lead(ctx, 0)
	}()
	s.resign = func() {
		cancel()
		<-done
	}
}

// add commits a float sample and returns it in the form in which the sink records it.
func (s *solo) add(name string, t int64, v float64) string {
	s.t.Helper()
	ls := labels.FromStrings("__name__", name)
	_, err := testnode.Write(s.t.Context(), s.log.FSM, s.log, func(b *fsm.Batch) {
		b.Series(ls)
		b.Add(storage.Sample{T: t, V: v})
	})
	require.NoError(s.t, err)
	return fmt.Sprintf("%s %d %v", ls, t, v)
}

// awaitPositions waits until the positions of n endpoints have been recorded.
func (s *solo) awaitPositions(n int) {
	s.t.Helper()
	require.Eventually(s.t, func() bool { return len(s.log.FSM.SendPositions()) == n }, testnode.Timeout, 5*time.Millisecond)
}

func (s *solo) metric(name string) (sum float64) { return testnode.Sum(s.t, s.registry, name) }

func TestMain(m *testing.M) { testnode.Main(m) }
