// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/ledger"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	writers = 2
	readers = 4
)

// Workload is a set of writers and readers that must see no errors, unlike ledger.Writers, which
// retry through an outage. Each sends one request after another.
type Workload struct {
	counts  [writers + readers]atomic.Int64
	slowest atomic.Int64 // Duration of the slowest request, in nanoseconds.
	cancel  context.CancelFunc
	wg      sync.WaitGroup

	mu   sync.Mutex // Protects errs.
	errs []error
}

// StartWorkload sends requests to s until Stop is called, with one client per writer and reader. It
// records the writes in l.
func StartWorkload(t *testing.T, s *local.Server, l *ledger.Ledger) *Workload {
	ctx, cancel := context.WithCancel(t.Context())
	w := &Workload{cancel: cancel}
	t.Cleanup(func() { // In case the test fails before it calls Stop.
		cancel()
		w.wg.Wait()
	})
	for i := range w.counts {
		cl := s.Client()
		w.wg.Go(func() {
			defer cl.Close()
			for n := 0; ctx.Err() == nil; n++ {
				var err error
				begin := time.Now()
				if i < writers {
					err = l.WriteOne(func(body []byte) error { return write(ctx, cl, body) })
				} else {
					err = runQuery(ctx, cl, n)
				}
				if err != nil && ctx.Err() == nil {
					w.mu.Lock()
					w.errs = append(w.errs, fmt.Errorf("client %d, request %d: %w", i, n, err))
					w.mu.Unlock()
				}
				w.counts[i].Add(1)
				w.took(time.Since(begin))
				select {
				case <-ctx.Done():
				case <-time.After(10 * time.Millisecond):
				}
			}
		})
	}
	return w
}

func (w *Workload) took(d time.Duration) {
	for old := w.slowest.Load(); int64(d) > old && !w.slowest.CompareAndSwap(old, int64(d)); old = w.slowest.Load() {
	}
}

// write sends a request. It retries a retryable failure once after 30 ms, as Prometheus's remote
// write queue does.
func write(ctx context.Context, cl *client.Client, body []byte) error {
	resp, err := cl.WriteBody(ctx, body)
	if err != nil || resp.Status/100 == 5 {
		time.Sleep(30 * time.Millisecond)
		resp, err = cl.WriteBody(ctx, body)
	}
	if err != nil {
		return err
	}
	return resp.Err()
}

// runQuery sends a query, alternating between GET and POST as Grafana does. It does not retry.
func runQuery(ctx context.Context, cl *client.Client, n int) error {
	form := url.Values{"query": {`count(ledger_float{n="0"}) or vector(0)`}}
	var resp *client.Response
	var err error
	if n%2 == 0 {
		resp, err = cl.Do(ctx, http.MethodGet, "/api/v1/query?"+form.Encode(), nil, nil)
	} else {
		header := http.Header{"Content-Type": {"application/x-www-form-urlencoded"}}
		resp, err = cl.Do(ctx, http.MethodPost, "/api/v1/query", header, []byte(form.Encode()))
	}
	if err != nil {
		return err
	}
	return resp.Err()
}

// Await waits until every client has completed n more requests.
func (w *Workload) Await(t *testing.T, n int64) {
	t.Helper()
	var goals [writers + readers]int64
	for i := range w.counts {
		goals[i] = w.counts[i].Load() + n
	}
	Await(t, time.Minute, "clients to be served", func(context.Context) error {
		for i := range w.counts {
			if got := w.counts[i].Load(); got < goals[i] {
				return fmt.Errorf("client %d has completed %d of %d requests", i, got, goals[i])
			}
		}
		return nil
	})
}

// Stop stops the workload and fails the test if any request failed.
func (w *Workload) Stop(t *testing.T) {
	t.Helper()
	w.cancel()
	w.wg.Wait()
	t.Logf("slowest client request: %s", time.Duration(w.slowest.Load()).Round(time.Millisecond))
	require.NoError(t, errors.Join(w.errs...))
}
