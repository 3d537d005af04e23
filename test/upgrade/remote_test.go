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

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/framework/harness"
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
