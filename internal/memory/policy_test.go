// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memory

import (
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/common/expfmt"
	"github.com/stretchr/testify/require"
)

// testNode is a policy whose heap and consumers are simulated.
type testNode struct {
	*Policy
	limit, untracked int64
	used             usage
	collections      uint64
}

type testHeap struct{ *testNode }

func (h testHeap) Limit() int64          { return h.limit }
func (h testHeap) Live() (int64, uint64) { return h.untracked + h.used.total(), h.collections }
func (h testHeap) Collect()              { h.collections++ }

func newTestNode(limit int64) *testNode {
	n := &testNode{limit: limit, untracked: baseBytes}
	n.Policy = NewWithHeap(testHeap{n})
	for c := range numConsumers {
		n.Track(c, func() int64 { return n.used[c] })
	}
	return n
}

// collectFor simulates one garbage collection per second.
func (n *testNode) collectFor(d time.Duration) {
	for range d / time.Second {
		time.Sleep(time.Second)
		n.Observe()
	}
}

func TestSharesAddUp(t *testing.T) {
	sum := retainedShare
	for _, s := range shares {
		sum += s.guaranteed
	}
	require.InDelta(t, 1, sum, 1e-9)
}

// Work finishes and samples are flushed, so only retained data can be in the way of new series.
func TestLoadDoesNotChangeRoomForSeries(t *testing.T) {
	n := newTestNode(600 << 20)
	before := n.Allowance(Series)
	for _, c := range []Consumer{Histograms, Queries, Requests, Scrapes} {
		n.used[c] = n.Allowance(c)
	}
	require.Equal(t, before, n.Allowance(Series))
	n.used[ScrapeCache] = 10 << 20
	require.Equal(t, before-10<<20, n.Allowance(Series))
}

func TestConsumersFitTogether(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		n := newTestNode((100 + rng.Int64N(4000)) << 20)
		grow := func(retained bool) {
			for _, i := range rng.Perm(int(numConsumers)) {
				if c := Consumer(i); c.isRetained() == retained {
					n.used[c] += n.Allowance(c) - n.usage()[c.account()]
				}
			}
		}
		grow(true)
		grow(false)
		for _, c := range []Consumer{Samples, Requests, Scrapes, Queries} {
			require.Positive(t, n.usage()[c], "%s got no memory", c)
		}
		require.LessOrEqual(t, baseBytes+n.used.total(), fraction(n.limit, heapShare))
	}
}

func TestMaxAllowanceIgnoresOtherWork(t *testing.T) {
	n := newTestNode(600 << 20)
	idle := n.Allowance(Queries)
	n.used[Requests] = n.Allowance(Requests)
	require.Less(t, n.Allowance(Queries), idle/4)
	require.Equal(t, idle, n.MaxAllowance(Queries))
}

func TestUntrackedMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(600 << 20)
		n.collectFor(10 * time.Second)
		idle := n.Allowance(Series)

		n.untracked += 200 << 20
		n.collectFor(3 * time.Second)
		require.Equal(t, idle, n.Allowance(Series), "a burst lowered the allowance")
		n.collectFor(10 * time.Second)
		require.Less(t, n.Allowance(Series), idle-100<<20)

		// A full node that is idle collects no garbage by itself.
		n.used[Series], n.untracked = n.Allowance(Series), baseBytes
		for range 20 {
			time.Sleep(time.Second)
			n.Refresh()
		}
		require.Equal(t, idle, n.Allowance(Series))
		require.LessOrEqual(t, n.collections, uint64(numObservations))
	})
}

func TestWithoutLimit(t *testing.T) {
	n := newTestNode(Unlimited)
	n.used[Series] = 1 << 40
	for c := range numConsumers {
		require.EqualValues(t, Unlimited, n.Allowance(c))
	}
	critical, _ := n.Critical()
	require.False(t, critical)
	require.Zero(t, n.Report().LimitBytes)
}

func TestObservesGarbageCollections(t *testing.T) {
	p := New()
	defer p.Close()
	require.Eventually(t, func() bool {
		runtime.GC()
		p.heap.mu.Lock()
		defer p.heap.mu.Unlock()
		return p.heap.observations[numObservations-1] > 0
	}, time.Minute, 10*time.Millisecond)
}

func TestMetrics(t *testing.T) {
	n := newTestNode(600 << 20)
	n.used[OutOfOrder] = 1234
	text, err := testutil.CollectAndFormat(collector{n.Policy}, expfmt.TypeTextPlain, "deucalion_memory_used_bytes")
	require.NoError(t, err)
	require.Contains(t, string(text), `deucalion_memory_used_bytes{consumer="out_of_order"} 1234`)
	require.Equal(t, int(numConsumers)+1, strings.Count(string(text), "{consumer="))
}
