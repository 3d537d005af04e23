// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package flow

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"
)

const (
	// admitTimeout is how long a proposal waits for capacity before failing with ErrOverloaded. One
	// request can consist of many entries, so failing sooner would waste the work done for the
	// earlier ones.
	admitTimeout = time.Second
	// minWeight is the minimum size charged for an entry, to account for per-entry memory overhead.
	minWeight = 4 << 10
)

// ErrOverloaded is returned when too many bytes are being proposed on this node or on the leader.
// Nothing was proposed, and the caller should retry later.
var ErrOverloaded = errors.New("too many bytes in flight")

// Inflight limits the total size of the proposals in flight on this node. This includes local
// proposals, proposals forwarded by followers, and entries in Raft's queues, which Raft limits only
// by count.
type Inflight struct {
	max   int64
	sem   *semaphore.Weighted
	bytes prometheus.Gauge // Bytes in flight.
}

// NewInflight returns an Inflight with a limit of maxBytes that reports its usage to the gauge.
func NewInflight(maxBytes int64, bytes prometheus.Gauge) *Inflight {
	return &Inflight{max: maxBytes, sem: semaphore.NewWeighted(maxBytes), bytes: bytes}
}

// Ticket is the reference-counted reservation of one entry. The reservation is freed when the last
// reference is released.
type Ticket struct {
	limiter *Inflight
	weight  int64
	refs    atomic.Int32
}

// Admit reserves capacity for an entry of the given size. It returns ErrOverloaded if none becomes
// available within a short time.
func (f *Inflight) Admit(ctx context.Context, size int) (*Ticket, error) {
	t := &Ticket{limiter: f, weight: min(max(int64(size), minWeight), f.max)}
	t.refs.Store(1)
	if !f.sem.TryAcquire(t.weight) {
		wait, cancel := context.WithTimeout(ctx, admitTimeout)
		defer cancel()
		if f.sem.Acquire(wait, t.weight) != nil {
			return nil, fmt.Errorf("%w: the limit is %d bytes", ErrOverloaded, f.max)
		}
	}
	f.bytes.Add(float64(t.weight))
	return t, nil
}

// Hold adds a reference. The caller must already hold one.
func (t *Ticket) Hold() { t.refs.Add(1) }

// Release drops one reference.
func (t *Ticket) Release() {
	if t.refs.Add(-1) == 0 {
		t.limiter.bytes.Sub(float64(t.weight))
		t.limiter.sem.Release(t.weight)
	}
}
