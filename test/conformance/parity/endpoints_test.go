// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package parity_test

import (
	"bytes"
	"io"
	"maps"
	"math"
	"math/big"
	"math/bits"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/assert"
	"golang.org/x/time/rate"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	// revisionHeader tells which version of the remote_write section a request comes from.
	revisionHeader = "X-Revision"
	unlimited      = 1 << 30
)

// A behavior responds to a request, and reports whether the endpoint has stored its valid samples.
type behavior func(w http.ResponseWriter, r *http.Request, samples []prompb.Sample) (stored bool)

// endpoint is a remote_write endpoint that can have an outage.
type endpoint struct {
	name, url   string
	queueConfig string
	behavior    behavior
	prometheus  *local.Server // Stores the samples, if the endpoint is a real receiver.

	mu       sync.Mutex // Protects the fields below.
	status   endpointStatus
	received big.Int // Has a bit for the serial number of each stored sample.
}

type endpointStatus struct {
	allowed  int // Samples until the next outage.
	requests int // Includes retries, probes and metadata.
	repeated int // Samples that it has stored and then received again.
	newest   time.Time
	revision string
}

// startEndpoints starts one endpoint of each kind.
func startEndpoints(t *testing.T) []*endpoint {
	receiver := harness.Stock(t, local.StockOptions{Bin: harness.BuildStock(t), Flags: []string{"--web.enable-remote-write-receiver"}})
	endpoints := []*endpoint{
		// One shard can send 1,000 samples per second.
		{name: "slow", behavior: slow(2 * time.Second)},
		// A tenth of the default sizes acts like ten times the load, at which a shard's buffer holds less
		// than a second of samples.
		{name: "busy", behavior: slow(400 * time.Millisecond), queueConfig: "capacity: 1000, max_samples_per_send: 200"},
		{name: "flaky", behavior: flaky()},
		// By default, both senders drop a request that gets status 429.
		{name: "rate-limiting", behavior: rateLimiting(), queueConfig: "retry_on_http_429: true"},
		{name: "rejecting", behavior: partlyRejecting},
		{name: "prometheus", behavior: relayTo(t, receiver.Server), prometheus: receiver.Server},
	}
	for _, e := range endpoints {
		e.allow(unlimited)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			assert.NoError(t, e.serve(w, r), "request to the %s endpoint", e.name)
		}))
		t.Cleanup(server.Close)
		e.url = server.URL
	}
	return endpoints
}

func slow(latency time.Duration) behavior {
	return func(http.ResponseWriter, *http.Request, []prompb.Sample) bool {
		time.Sleep(latency)
		return true
	}
}

// flaky fails two of seven requests: one before it stores the samples, and one afterward.
func flaky() behavior {
	var requests atomic.Int64
	return func(w http.ResponseWriter, _ *http.Request, _ []prompb.Sample) bool {
		switch requests.Add(1) % 7 {
		case 3:
			panic(http.ErrAbortHandler) // Closes the connection.
		case 6:
			http.Error(w, "upstream timed out", http.StatusGatewayTimeout)
		}
		return true
	}
}

// rateLimiting accepts the live samples, but throttles a backlog.
func rateLimiting() behavior {
	limiter := rate.NewLimiter(3*samplesPerSecond, 5*samplesPerSecond)
	return func(w http.ResponseWriter, _ *http.Request, samples []prompb.Sample) bool {
		ok := limiter.AllowN(time.Now(), len(samples))
		if !ok {
			w.Header().Set("Retry-After", "1")
			http.Error(w, "ingestion rate limit exceeded", http.StatusTooManyRequests)
		}
		return ok
	}
}

// partlyRejecting stores the valid part of a request and reports the rest, as Mimir does.
func partlyRejecting(w http.ResponseWriter, _ *http.Request, samples []prompb.Sample) bool {
	for _, s := range samples {
		if s.Value < 0 {
			http.Error(w, "per-metric series limit exceeded", http.StatusBadRequest)
			break
		}
	}
	return true
}

func relayTo(t *testing.T, receiver *local.Server) behavior {
	cl := receiver.Client()
	t.Cleanup(cl.Close)
	return func(w http.ResponseWriter, r *http.Request, _ []prompb.Sample) bool {
		body, _ := io.ReadAll(r.Body) // The body is in memory.
		resp, err := cl.Do(r.Context(), r.Method, "/api/v1/write", r.Header, body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return false
		}
		maps.Copy(w.Header(), resp.Header)
		w.WriteHeader(resp.Status)
		_, _ = w.Write(resp.Body) // The sender retries if this fails.
		return resp.Err() == nil
	}
}

// serve returns an error if the request is malformed.
func (e *endpoint) serve(w http.ResponseWriter, r *http.Request) error {
	body := readBody(r)
	samples, err := decodeSamples(r.Header, body)
	if err != nil {
		return err
	}
	if !e.admit(r, samples) {
		http.Error(w, "down for maintenance", http.StatusServiceUnavailable)
		return nil
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	stored := e.behavior(w, r, samples)
	e.record(samples, stored)
	return nil
}

// readBody aborts the handler if the sender has canceled the request or was killed.
func readBody(r *http.Request) []byte {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	return body
}

// admit counts a request, and reports whether the endpoint is up.
func (e *endpoint) admit(r *http.Request, samples []prompb.Sample) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.status.requests++
	isUp := e.status.allowed > 0
	if isUp && len(samples) > 0 {
		e.status.allowed -= len(samples)
		e.status.revision = r.Header.Get(revisionHeader)
	}
	return isUp
}

func (e *endpoint) record(samples []prompb.Sample, stored bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	newest := e.status.newest.UnixMilli()
	for _, s := range samples {
		if s.Value < firstSerial || math.IsNaN(s.Value) {
			continue
		}
		e.status.repeated += int(e.received.Bit(int(s.Value)))
		if stored {
			e.received.SetBit(&e.received, int(s.Value), 1)
			newest = max(newest, s.Timestamp)
		}
	}
	e.status.newest = time.UnixMilli(newest)
}

// allow makes the endpoint handle about that many more samples, and then respond with status 503.
func (e *endpoint) allow(samples int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.status.allowed = samples
}

func (e *endpoint) currentStatus() endpointStatus {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.status
}

// countMissing returns how many of the serial numbers the endpoint has not stored.
func (e *endpoint) countMissing(t *testing.T, serials *big.Int) int {
	if e.prometheus != nil {
		return countBits(new(big.Int).AndNot(serials, storedSerials(t, e.prometheus, time.Now())))
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return countBits(new(big.Int).AndNot(serials, &e.received))
}

func countBits(set *big.Int) (n int) {
	for _, word := range set.Bits() {
		n += bits.OnesCount(uint(word))
	}
	return n
}
