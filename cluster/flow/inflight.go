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
	// smallBytes is the size up to which an entry may use the reserve.
	smallBytes = 16 << 10
	// reserveDivisor sets the part of the limit that is the reserve.
	reserveDivisor = 8
)

// ErrOverloaded is returned when too many bytes are being proposed on this node or on the leader.
// Nothing was proposed, and the caller should retry later.
var ErrOverloaded = errors.New("too many bytes in flight")

// Inflight limits the total size of the proposals in flight on this node. This includes local
// proposals, proposals forwarded by followers, and entries in Raft's queues, which Raft limits only
// by count.
//
// Capacity is granted in order of arrival. Part of it is reserved for small entries and those on the
// beat, so that they do not queue behind a backlog of large ones, such as first scrapes.
type Inflight struct {
	max   int64
	sem   *semaphore.Weighted
	bytes prometheus.Gauge // Bytes in flight.

	maxLarge int64               // The limit without the reserve.
	large    *semaphore.Weighted // Large entries acquire it before sem.
}

// NewInflight returns an Inflight with a limit of maxBytes that reports its usage to the gauge.
func NewInflight(maxBytes int64, bytes prometheus.Gauge) *Inflight {
	maxLarge := maxBytes - maxBytes/reserveDivisor
	return &Inflight{
		max: maxBytes, sem: semaphore.NewWeighted(maxBytes), bytes: bytes,
		maxLarge: maxLarge, large: semaphore.NewWeighted(maxLarge),
	}
}

// Ticket is the reference-counted reservation of one entry. The reservation is freed when the last
// reference is released.
type Ticket struct {
	limiter *Inflight
	weight  int64
	isLarge bool
	refs    atomic.Int32
}

// Admit reserves capacity for an entry of the given size. It returns ErrOverloaded if none becomes
// available within a short time. An entry that is committed on the beat never counts as large.
func (f *Inflight) Admit(ctx context.Context, size int, onBeat bool) (*Ticket, error) {
	t := &Ticket{limiter: f, weight: min(max(int64(size), minWeight), f.max)}
	t.refs.Store(1)
	deadline := time.Now().Add(admitTimeout)
	if size > smallBytes && !onBeat {
		t.isLarge, t.weight = true, min(t.weight, f.maxLarge)
		if !acquire(ctx, f.large, t.weight, deadline) {
			return nil, f.overloaded()
		}
	}
	if !acquire(ctx, f.sem, t.weight, deadline) {
		t.releaseLarge()
		return nil, f.overloaded()
	}
	f.bytes.Add(float64(t.weight))
	return t, nil
}

func (f *Inflight) overloaded() error {
	return fmt.Errorf("%w: the limit is %d bytes", ErrOverloaded, f.max)
}

// acquire reports whether it has acquired weight from sem before the deadline.
func acquire(ctx context.Context, sem *semaphore.Weighted, weight int64, deadline time.Time) bool {
	if sem.TryAcquire(weight) {
		return true
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	return sem.Acquire(ctx, weight) == nil
}

// Hold adds a reference. The caller must already hold one.
func (t *Ticket) Hold() { t.refs.Add(1) }

// Release drops one reference.
func (t *Ticket) Release() {
	if t.refs.Add(-1) == 0 {
		t.limiter.bytes.Sub(float64(t.weight))
		t.limiter.sem.Release(t.weight)
		t.releaseLarge()
	}
}

func (t *Ticket) releaseLarge() {
	if t.isLarge {
		t.limiter.large.Release(t.weight)
	}
}
