// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/prometheus/storage/remote"

	"github.com/deucaliondb/deucalion/internal/util/redact"
)

const (
	// relayPath, followed by an endpoint's ID, receives the requests that the leader cannot send.
	relayPath = "/remote-write/"
	// headerRelaySize announces the size of the body, so that memory is reserved before reading it.
	headerRelaySize = "X-Deucalion-Size"

	// maxRelayRequests limits the requests in flight for one endpoint. It exceeds the default of
	// max_shards.
	maxRelayRequests = 64
	// maxRelayBytes limits the size of the requests in flight for all endpoints.
	maxRelayBytes = 64 << 20
	// maxErrorBody is as much of an error response as Prometheus reads.
	maxErrorBody = 1024
)

// Only the headers of the remote-write protocol pass between nodes. Any other may hold a secret.
var (
	requestHeaders  = []string{"Content-Encoding", "Content-Type", "User-Agent", "Retry-Attempt", remote.RemoteWriteVersionHeader}
	responseHeaders = []string{
		"Retry-After",
		"X-Prometheus-Remote-Write-Samples-Written",
		"X-Prometheus-Remote-Write-Histograms-Written",
		"X-Prometheus-Remote-Write-Exemplars-Written",
	}
)

// relayResponse is the endpoint's response to a relayed request.
type relayResponse struct {
	Status int         `json:"status,omitempty"`
	Header http.Header `json:"header"`
	Body   string      `json:"body,omitempty"`
	Err    string      `json:"err,omitempty"` // Set if the endpoint did not respond.
}

// serveRelay sends a peer's request to an endpoint, with this node's URL and credentials. It tries
// once and keeps nothing, because the queue and its retries stay on the leader.
func (s *Shipper) serveRelay(w http.ResponseWriter, r *http.Request) {
	id := strings.TrimPrefix(r.URL.Path, relayPath)
	endpoints := s.currentEndpoints()
	i := slices.IndexFunc(endpoints, func(e *endpoint) bool { return e.id == id })
	size, err := strconv.Atoi(r.Header.Get(headerRelaySize))
	switch {
	case i < 0:
		w.WriteHeader(http.StatusNotFound)
		return
	case err != nil || size < 0 || size > maxRelayBytes:
		w.WriteHeader(http.StatusRequestEntityTooLarge)
		return
	case !s.relayBudget.acquire(id, size):
		// Waiting is not an option, because an unread body holds up the shared connection.
		w.WriteHeader(http.StatusTooManyRequests)
		return
	}
	defer s.relayBudget.release(id, size)
	// The deadline is unsupported only by test recorders.
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(relayMargin))
	body := make([]byte, size)
	if _, err := io.ReadFull(r.Body, body); err != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	resp, err := endpoints[i].post(r.Context(), copyHeaders(r.Header, requestHeaders), body)
	if err != nil {
		if urlErr := (*url.Error)(nil); errors.As(err, &urlErr) {
			err = urlErr.Err // The URL's query may hold a secret.
		}
		resp.Err = redact.URLs(err.Error())
	}
	_ = json.NewEncoder(w).Encode(resp) // The leader handles a missing response.
}

// post sends an encoded request to the endpoint.
func (r *endpoint) post(ctx context.Context, header http.Header, body []byte) (relayResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(r.config.RemoteTimeout))
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, r.config.URL.String(), bytes.NewReader(body))
	if err != nil {
		return relayResponse{}, err
	}
	req.Header = header
	resp, err := r.client.Load().Client.Do(req)
	if err != nil {
		return relayResponse{}, err
	}
	defer resp.Body.Close()
	out := relayResponse{Status: resp.StatusCode, Header: copyHeaders(resp.Header, responseHeaders)}
	text, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBody)) // The status is enough.
	// Other responses may quote this node's credentials.
	if rejectsSamples(resp.StatusCode) || resp.StatusCode == http.StatusTooManyRequests {
		out.Body = string(text)
	}
	return out, nil
}

func copyHeaders(from http.Header, names []string) http.Header {
	to := http.Header{}
	for _, name := range names {
		if value := from.Get(name); value != "" {
			to.Set(name, value)
		}
	}
	return to
}

// relayBudget limits the requests that a node relays at the same time. Safe for concurrent use.
type relayBudget struct {
	mu       sync.Mutex
	bytes    int
	requests map[string]int // By endpoint ID.
}

// acquire reports whether a request fits. If so, the caller must call release.
func (b *relayBudget) acquire(id string, size int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.requests[id] >= maxRelayRequests || b.bytes+size > maxRelayBytes {
		return false
	}
	if b.requests == nil {
		b.requests = map[string]int{}
	}
	b.requests[id]++
	b.bytes += size
	return true
}

func (b *relayBudget) release(id string, size int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.bytes -= size
	if b.requests[id]--; b.requests[id] == 0 {
		delete(b.requests, id)
	}
}
