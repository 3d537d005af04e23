// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package exemplars stores the exemplars of the replicated state in a ring buffer. The state
// machine adds them in log order, so all nodes hold the same exemplars.
package exemplars

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
)

// maxRing caps the size of the ring regardless of the settings. TSDB allocates the whole ring up
// front, at 64 bytes per exemplar. A settings entry with a size that does not fit in memory would
// otherwise crash every node on every start.
const maxRing = 10_000_000

// Ring wraps TSDB's circular exemplar storage with deterministic admission rules. IsNewest and
// ExemplarQuerier are safe for concurrent use. All other methods must be called from the apply
// goroutine.
type Ring struct {
	m *tsdb.ExemplarMetrics

	ring atomic.Pointer[tsdb.CircularExemplarStorage]
	size int64 // Capacity of ring.

	// hashes and order mirror the content of the ring. order is circular, with the oldest exemplar
	// at next. They are needed to detect duplicates, because TSDB only recognizes the newest
	// exemplar of a series, while a client that retries a request resends all of them.
	hashes map[uint64]struct{}
	order  []snapshot.Exemplar
	next   int
	last   map[uint64]*lastExemplar // Keyed by the hash of the series.
}

// exemplarHash returns a hash of the fields that TSDB compares to identify an exemplar.
func exemplarHash(ls labels.Labels, x exemplar.Exemplar) uint64 {
	if x.Value == 0 {
		x.Value = 0 // Normalize -0, which TSDB treats as equal to 0.
	}
	var b [32]byte
	for i, v := range []uint64{hashOf(ls), hashOf(x.Labels), uint64(x.Ts), math.Float64bits(x.Value)} {
		binary.LittleEndian.PutUint64(b[8*i:], v)
	}
	return xxhash.Sum64(b[:])
}

// New returns a Ring with a capacity of zero.
func New(reg prometheus.Registerer) *Ring {
	e := &Ring{m: tsdb.NewExemplarMetrics(reg)}
	e.Reset(0, nil)
	return e
}

// Reset replaces the ring with one of the given size that contains xs. Queries see either the old
// or the new ring.
func (e *Ring) Reset(size int64, xs []snapshot.Exemplar) {
	size = min(size, maxRing)
	s, err := tsdb.NewCircularExemplarStorage(size, e.m, 0)
	ring, ok := s.(*tsdb.CircularExemplarStorage)
	if err != nil || !ok {
		panic("tsdb.NewCircularExemplarStorage failed or returned an unexpected type; its behavior has changed upstream")
	}
	for _, x := range xs {
		// The error is ignored for the same reason as in Add.
		_ = ring.AddExemplar(x.Series, x.Exemplar)
	}
	e.ring.Store(ring)
	e.size = size
	e.rebuildIndex()
}

// Resize changes the capacity, keeping the newest exemplars.
func (e *Ring) Resize(size int64) {
	if size = min(size, maxRing); size != e.size {
		e.ring.Load().Resize(size)
		e.size = size
		e.rebuildIndex()
	}
}

// rebuildIndex rebuilds hashes, order and last from the ring.
func (e *Ring) rebuildIndex() {
	e.hashes, e.order, e.next, e.last = map[uint64]struct{}{}, nil, 0, map[uint64]*lastExemplar{}
	_ = e.ring.Load().IterateExemplars(func(ls labels.Labels, x exemplar.Exemplar) error {
		e.track(exemplarHash(ls, x), snapshot.Exemplar{Series: ls, Exemplar: x})
		return nil
	})
}

// track records an exemplar with hash k that was added to the ring, and forgets the one that it
// evicted.
func (e *Ring) track(k uint64, x snapshot.Exemplar) {
	e.hashes[k] = struct{}{}
	e.trackLast(x)
	if int64(len(e.order)) < e.size {
		e.order = append(e.order, x)
		return
	}
	old := e.order[e.next]
	delete(e.hashes, exemplarHash(old.Series, old.Exemplar))
	e.untrackLast(old)
	e.order[e.next] = x
	e.next = (e.next + 1) % len(e.order)
}

// Add stores an exemplar unless it is already present. It returns false if the exemplar is rejected
// because it is out of order, its labels are invalid or too long, or the ring has no capacity.
func (e *Ring) Add(ls labels.Labels, x exemplar.Exemplar) bool {
	k := exemplarHash(ls, x)
	if _, exists := e.hashes[k]; exists {
		return true
	}
	if !e.accepts(ls, x) {
		return false
	}
	// If TSDB's rules become stricter, queries miss the exemplar, but the replicated state must
	// still include it.
	_ = e.ring.Load().AddExemplar(ls, x)
	e.track(k, snapshot.Exemplar{Series: ls, Exemplar: x})
	return true
}

// IsNewest reports whether x is already the newest exemplar of its series. Proposers use it to skip
// duplicates. They leave all other rejections to the state machine, so that the client is informed.
func (e *Ring) IsNewest(ls labels.Labels, x exemplar.Exemplar) bool {
	return errors.Is(e.ring.Load().ValidateExemplar(ls, x), storage.ErrDuplicateExemplar)
}

// Copy returns all exemplars, oldest first, which is an order in which Reset accepts them.
func (e *Ring) Copy() []snapshot.Exemplar {
	return slices.Concat(e.order[e.next:], e.order[:e.next])
}

// ExemplarQuerier implements storage.ExemplarQueryable.
func (e *Ring) ExemplarQuerier(ctx context.Context) (storage.ExemplarQuerier, error) {
	return e.ring.Load().ExemplarQuerier(ctx)
}
