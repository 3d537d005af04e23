// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// endpoint is a fake remote-write endpoint that counts the samples that it receives.
type endpoint struct {
	*httptest.Server
	name string // The node persists its send position under this name.

	mu        sync.Mutex // Protects the fields below.
	rejecting bool
	received  map[string]int // Number of samples by metric name.
}

func newEndpoint(t *testing.T, name string) *endpoint {
	t.Helper()
	r := &endpoint{name: name, received: map[string]int{}}
	r.Server = httptest.NewServer(r)
	t.Cleanup(r.Close)
	return r
}

// newEndpoints returns the two endpoints of the fixtures and their remote_write configuration. When
// a fixture is recorded, most receives everything except the last sample, so its send position is
// restored from the Raft log. early receives nothing after the snapshot, so its send position is
// restored from the snapshot.
func newEndpoints(t *testing.T) (most, early *endpoint, config string) {
	t.Helper()
	most, early = newEndpoint(t, "most"), newEndpoint(t, "early")
	return most, early, fmt.Sprintf("remote_write: [{name: most, url: %q}, {name: early, url: %q}]\n", most.URL, early.URL)
}

// ServeHTTP accepts remote write 1.0 requests.
func (r *endpoint) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	var wr prompb.WriteRequest
	body, err := io.ReadAll(req.Body)
	if err == nil {
		body, err = snappy.Decode(nil, body)
	}
	if err == nil {
		err = wr.Unmarshal(body)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case err != nil:
		http.Error(w, err.Error(), http.StatusBadRequest)
	case r.rejecting:
		w.WriteHeader(http.StatusServiceUnavailable)
	default:
		for _, ts := range wr.Timeseries {
			for _, l := range ts.Labels {
				if l.Name == "__name__" {
					r.received[l.Value] += len(ts.Samples) + len(ts.Histograms)
				}
			}
		}
	}
}

func (r *endpoint) startRejecting() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.rejecting = true
}

func (r *endpoint) samples(name string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.received[name]
}

// await waits until the endpoint has received at least want samples of the named metric.
func (r *endpoint) await(t *testing.T, name string, want int) {
	t.Helper()
	harness.Await(t, deadline, fmt.Sprintf("%d samples of %s at the remote-write endpoint", want, name), func(context.Context) error {
		if n := r.samples(name); n < want {
			return fmt.Errorf("%w: %d", errNotYet, n)
		}
		return nil
	})
}

// awaitPositionsPersisted waits until the endpoints have received the whole current log and s has
// recorded their send positions in its Raft log.
func awaitPositionsPersisted(t *testing.T, s *local.Server, endpoints ...*endpoint) {
	t.Helper()
	const quiet = 5 * time.Second // Twice the delay before positions are persisted.
	c := s.Client()
	defer c.Close()
	var end float64 // Last log index at the first poll.
	arrived := time.Now()
	harness.Await(t, deadline, "the send positions to be persisted", func(ctx context.Context) error {
		m, err := c.Metrics(ctx)
		if err != nil {
			return err
		}
		if end == 0 {
			end = m.Sum("deucalion_raft_last_log_index")
		}
		for _, r := range endpoints {
			if at := r.position(m); at < end {
				arrived = time.Now()
				return fmt.Errorf("%w: endpoint %s is at log index %v, want %v", errNotYet, r.name, at, end)
			}
		}
		if time.Since(arrived) < quiet {
			return fmt.Errorf("%w: the send positions may not be persisted yet", errNotYet)
		}
		return nil
	})
}

func (r *endpoint) position(m client.Metrics) float64 {
	for _, x := range m["deucalion_remote_storage_position"].GetMetric() {
		for _, l := range x.GetLabel() {
			if l.GetValue() == r.name {
				return x.GetGauge().GetValue()
			}
		}
	}
	return 0
}

// writeUnsent writes one sample. It is called once both endpoints reject requests, so that the
// sample is still unsent in the fixture.
func writeUnsent(t *testing.T, s *local.Server) {
	t.Helper()
	send(t, s, &prompb.WriteRequest{Timeseries: []prompb.TimeSeries{{
		Labels: client.Labels("__name__", unsentMetric), Samples: []prompb.Sample{{Timestamp: base + 240*60_000, Value: 1}},
	}}})
}

const unsentMetric = "tail"
