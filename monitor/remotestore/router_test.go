// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
)

// Behaviors of a fake route, other than responding with an HTTP status.
const (
	hangs = -iota - 1
	hangsWithSamples
	peerDown
	peerBusy
)

const fakeTimeout = 30 * time.Second

var errRetry = errors.New("recoverable")

// fakeRoutes is a router on a node whose peers are a and b.
type fakeRoutes struct {
	*router

	mu       sync.Mutex
	behavior map[string]int
	requests map[string]int // Without probes.
}

func newFakeRoutes(t *testing.T, own, a, b int) *fakeRoutes {
	f := &fakeRoutes{requests: map[string]int{}}
	f.set(own, a, b)
	f.router = newRouter(f, slog.New(slog.DiscardHandler), prometheus.NewCounter(prometheus.CounterOpts{}))
	t.Cleanup(f.close)
	return f
}

func (f *fakeRoutes) set(own, a, b int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.behavior = map[string]int{direct: own, "a": a, "b": b}
}

func (f *fakeRoutes) peers() []string { return []string{"a", "b"} }

func (f *fakeRoutes) probe(ctx context.Context) result { return f.send(ctx, direct, nil, 0) }

func (f *fakeRoutes) send(ctx context.Context, route string, req []byte, _ int) result {
	f.mu.Lock()
	b := f.behavior[route]
	if req != nil {
		f.requests[route]++
	}
	f.mu.Unlock()
	switch {
	case b == hangs, b == hangsWithSamples && req != nil:
		cluster.Sleep(ctx, fakeTimeout)
		return result{outcome: transient, err: errRetry}
	case b == peerDown:
		return result{outcome: unavailable, err: errRetry}
	case b == peerBusy:
		return result{outcome: busy, err: errRetry}
	case b >= 500:
		return result{outcome: transient, status: b, err: errRetry}
	case b >= 300:
		return classify(result{}.stats, fmt.Errorf("server returned HTTP status %d", b))
	}
	return result{}
}

// deliver sends one batch and retries it every second, as a queue does. It returns errRetry if the
// batch is still being retried after an hour.
func (f *fakeRoutes) deliver() (took time.Duration, err error) {
	for start := time.Now(); ; time.Sleep(time.Second) {
		_, err = f.store(context.Background(), []byte("samples"), 0)
		if took = time.Since(start); !errors.Is(err, errRetry) || took >= time.Hour {
			return took, err
		}
	}
}

// run delivers a batch every second for d, and returns the total time spent waiting.
func (f *fakeRoutes) run(t *testing.T, d time.Duration) (stalled time.Duration) {
	t.Helper()
	for start := time.Now(); time.Since(start) < d; time.Sleep(time.Second) {
		took, err := f.deliver()
		require.NoError(t, err)
		stalled += took
	}
	return stalled
}

func TestRouterDecidesOnOneBatch(t *testing.T) {
	const delivered, retried = 0, -1
	for name, tc := range map[string]struct {
		own, a, b int
		want      int // Or the status with which the batch is dropped.
		after     time.Duration
		relays    bool
	}{
		"no fault":                           {200, 200, 200, delivered, 0, false},
		"bad samples":                        {400, 200, 200, 400, 0, false},
		"rate limit":                         {429, 200, 200, 429, 0, false},
		"stale token":                        {401, 200, 200, delivered, 0, true},
		"broken proxy":                       {502, 200, 200, delivered, 0, true},
		"firewall":                           {hangs, 200, 200, delivered, fakeTimeout, true},
		"only the last peer works":           {403, peerDown, 200, delivered, 0, true},
		"stale token and bad samples":        {401, 400, 200, 400, 0, true},
		"all rejected":                       {401, 401, 401, 401, 0, true},
		"rejected, and a peer stays down":    {401, peerDown, 401, 401, dropGrace, true},
		"outage, and the peers are rejected": {503, 404, 401, retried, time.Hour, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFakeRoutes(t, tc.own, tc.a, tc.b)
				took, err := f.deliver()
				switch tc.want {
				case delivered:
					require.NoError(t, err)
				case retried:
					require.ErrorIs(t, err, errRetry)
				default:
					require.Equal(t, tc.want, statusOf(err))
				}
				require.Equal(t, tc.after, took)
				require.Equal(t, tc.relays, f.requests["a"] > 0)
			})
		})
	}
}

// Only the first request waits for the timeout, and the node sends directly again after the fault.
func TestRouterAvoidsHangingRoute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeRoutes(t, hangs, 200, 200)
		require.Equal(t, fakeTimeout, f.run(t, time.Hour))
		require.Equal(t, "a", f.status().relay)
		f.set(200, 200, 200)
		require.Zero(t, f.run(t, fakeTimeout+minProbeInterval+5*time.Second))
		require.Empty(t, f.status().relay)
		before := f.requests["a"]
		f.run(t, time.Minute)
		require.Equal(t, before, f.requests["a"])
	})
}

// A path that loses large packets passes the probes.
func TestRouterBacksOffFromMisleadingProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeRoutes(t, hangsWithSamples, 200, 200)
		require.Less(t, f.run(t, time.Hour), 6*time.Minute)
	})
}

func TestRouterReportsOnlyLastingFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeRoutes(t, 503, 200, 200)
		f.run(t, time.Second)
		f.set(200, 200, 200)
		for range 30 {
			f.run(t, time.Second)
			require.Empty(t, f.status().relay)
		}
		f.set(401, 200, 200)
		f.run(t, minProbeInterval+time.Second)
		for range 30 {
			require.Zero(t, f.run(t, time.Second))
			require.Equal(t, routerStatus{relay: "a", status: 401}, f.status())
		}
	})
}

func TestRouterDropsNothingWithConcurrentShards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeRoutes(t, 401, hangs, 200)
		errs := make(chan error)
		for range 20 {
			go func() {
				_, err := f.deliver()
				errs <- err
			}()
		}
		for range 20 {
			require.NoError(t, <-errs)
		}
		require.Equal(t, 1, f.requests["a"])
	})
}

// The node is rejected throughout, while the only peer that can send has a problem for a while.
func TestRouterWaitsForRelay(t *testing.T) {
	for name, tc := range map[string]struct {
		behavior int
		lasts    time.Duration
	}{
		"restart of the peer":    {peerDown, time.Minute},
		"outage of the endpoint": {503, 30 * time.Minute},
		"overload of the peer":   {peerBusy, 30 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFakeRoutes(t, 401, 200, 401)
				for range 3 {
					f.run(t, time.Minute)
					f.set(401, tc.behavior, 401)
					time.AfterFunc(tc.lasts, func() { f.set(401, 200, 401) })
					took, err := f.deliver()
					require.NoError(t, err)
					require.LessOrEqual(t, took, tc.lasts+maxSearchDelay)
				}
			})
		})
	}
}

func TestSharedFaultAddsLittleLoad(t *testing.T) {
	for status, extra := range map[int]float64{503: 0.1, 401: 0.4} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeRoutes(t, status, status, status)
			for range 600 {
				_, err := f.store(t.Context(), []byte("samples"), 0)
				require.Equal(t, status == 503, errors.Is(err, errRetry))
				time.Sleep(time.Second)
			}
			require.LessOrEqual(t, float64(f.requests["a"]+f.requests["b"]), 600*extra)
			require.Empty(t, f.status().relay, "a shared fault is not a fault of this node")
		})
	}
}
