// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package pairs_test

import (
	"bytes"
	"cmp"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// link is a proxy between a sender and the nodes. Like a simple load balancer, it uses one node
// until that node fails. It records the requests that it forwards.
type link struct {
	*httptest.Server
	sender        string
	nodes         []*local.Server
	at            atomic.Int64                  // index of the current node
	dropRequests  atomic.Bool                   // drops requests
	dropResponses atomic.Bool                   // drops responses
	lag           atomic.Int64                  // delays each request by this time.Duration
	hang          atomic.Pointer[chan struct{}] // delays the next request until the channel is closed
	http          http.Client

	arrived map[string][]sent // only used by the test's goroutine

	mu       sync.Mutex // protects the fields below
	requests []request  // not yet decoded into arrived
	rejected []string   // 4xx responses, which a sender does not retry
}

// never is the time of acceptance of a request without a 2xx response. The cluster may still have
// stored its samples.
const never = math.MaxInt64

// request is a forwarded write request.
type request struct {
	accepted int64  // time of the 2xx response in milliseconds, or never
	index    uint64 // Raft log index, or 0
	v2       bool
	body     []byte // compressed
}

func startLink(t *testing.T, sender string, nodes []*local.Server, at int) *link {
	l := &link{sender: sender, nodes: nodes, arrived: map[string][]sent{}, http: http.Client{Timeout: 10 * time.Second}}
	l.at.Store(int64(at))
	l.Server = httptest.NewServer(l)
	t.Cleanup(func() {
		l.CloseClientConnections()
		l.Close()
		l.http.CloseIdleConnections()
	})
	return l
}

// ServeHTTP implements http.Handler.
func (l *link) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil || l.dropRequests.Load() {
		panic(http.ErrAbortHandler)
	}
	if release := l.hang.Swap(nil); release != nil {
		select {
		case <-*release:
		case <-r.Context().Done():
			return
		}
	}
	time.Sleep(time.Duration(l.lag.Load()))
	record := request{never, 0, strings.Contains(r.Header.Get("Content-Type"), "v2"), body}
	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.requests = append(l.requests, record)
	}()
	at := l.at.Load()
	req, err := http.NewRequestWithContext(r.Context(), r.Method, "http://"+l.nodes[int(at)%len(l.nodes)].Addr+r.URL.Path, bytes.NewReader(body))
	if err != nil {
		panic(err)
	}
	req.Header = r.Header.Clone()
	resp, err := l.http.Do(req)
	if err != nil {
		l.at.CompareAndSwap(at, at+1)
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	switch resp.StatusCode / 100 {
	case 2:
		record.accepted = time.Now().UnixMilli()
		record.index, _ = strconv.ParseUint(resp.Header.Get("X-Deucalion-Index"), 10, 64)
	case 4:
		l.mu.Lock()
		l.rejected = append(l.rejected, resp.Status+" "+string(text))
		l.mu.Unlock()
	default:
		l.at.CompareAndSwap(at, at+1)
	}
	if l.dropResponses.Load() {
		panic(http.ErrAbortHandler)
	}
	for name, values := range resp.Header {
		w.Header()[name] = values
	}
	w.WriteHeader(resp.StatusCode)
	_, _ = w.Write(text)
}

// sent is a sample that a sender has sent.
type sent struct {
	by       string
	accepted int64  // time of the first 2xx response, or never
	index    uint64 // Raft log index of that request
	t        int64
	v        float64 // 0 for a native histogram
	stale    bool
}

func (s sent) compareTime(t int64) int { return cmp.Compare(s.t, t) }

// samples returns the forwarded samples by series, in time order and without the replica label.
func (l *link) samples(t *testing.T) map[string][]sent {
	t.Helper()
	l.mu.Lock()
	requests := l.requests
	l.requests = nil
	l.mu.Unlock()
	for _, x := range requests {
		x.each(t, func(ls []prompb.Label, s sent) {
			key := client.Key(slices.DeleteFunc(slices.Clone(ls), func(x prompb.Label) bool { return x.Name == "replica" }))
			s.by, s.accepted, s.index = l.sender, x.accepted, x.index
			all := l.arrived[key]
			if i, retry := slices.BinarySearchFunc(all, s.t, sent.compareTime); !retry {
				l.arrived[key] = slices.Insert(all, i, s)
			} else if s.accepted < all[i].accepted {
				all[i] = s
			}
		})
	}
	return l.arrived
}

// arrivals merges the samples forwarded by the links, in time order.
func arrivals(t *testing.T, links ...*link) map[string][]sent {
	t.Helper()
	out := map[string][]sent{}
	for _, l := range links {
		for key, samples := range l.samples(t) {
			out[key] = append(out[key], samples...)
		}
	}
	for _, samples := range out {
		slices.SortStableFunc(samples, func(a, b sent) int { return a.compareTime(b.t) })
	}
	return out
}

// each calls f for each sample in the request.
func (x request) each(t *testing.T, f func([]prompb.Label, sent)) {
	t.Helper()
	raw, err := snappy.Decode(nil, x.body)
	require.NoError(t, err)
	if !x.v2 {
		var req prompb.WriteRequest
		require.NoError(t, req.Unmarshal(raw))
		for _, ts := range req.Timeseries {
			for _, s := range ts.Samples {
				f(ts.Labels, sent{t: s.Timestamp, v: s.Value, stale: value.IsStaleNaN(s.Value)})
			}
			for _, h := range ts.Histograms {
				f(ts.Labels, sent{t: h.Timestamp, stale: value.IsStaleNaN(h.Sum)})
			}
		}
		return
	}
	var req writev2.Request
	require.NoError(t, req.Unmarshal(raw))
	b := labels.NewScratchBuilder(16)
	for _, ts := range req.Timeseries {
		own, err := ts.ToLabels(&b, req.Symbols)
		require.NoError(t, err)
		var ls []prompb.Label
		own.Range(func(l labels.Label) { ls = append(ls, prompb.Label{Name: l.Name, Value: l.Value}) })
		for _, s := range ts.Samples {
			f(ls, sent{t: s.Timestamp, v: s.Value, stale: value.IsStaleNaN(s.Value)})
		}
		for _, h := range ts.Histograms {
			f(ls, sent{t: h.Timestamp, stale: value.IsStaleNaN(h.Sum)})
		}
	}
}
