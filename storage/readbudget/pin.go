// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package readbudget

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
)

// Pinned is the data that an open querier keeps from being freed. Its methods are called from
// another goroutine, possibly just after the querier has been closed.
type Pinned interface {
	// BlocksWrites reports whether writes need the memory of the data. If so, it also returns the
	// generation of the oldest flushed memtable among it.
	BlocksWrites() (generation uint32, blocks bool)
	// BlocksCleanup reports whether the data has obsolete files that the node has to delete soon.
	BlocksCleanup() bool
}

// Pin links a querier to the read that uses it, so that the read can be aborted if its data is in
// the way. The zero value is ready for use. Safe for concurrent use.
type Pin struct {
	read atomic.Pointer[Read]
	data Pinned // Guarded by the mutex of the read's budget.
}

// Attach charges data to the read in ctx, until Detach. A querier calls it in each method that has
// a context. It does nothing if p is attached already, or for a rule, which is never aborted.
func (p *Pin) Attach(ctx context.Context, data Pinned) {
	r := FromContext(ctx)
	if r == nil || r.rule {
		return
	}
	isFirst := p.read.CompareAndSwap(nil, r)
	if !isFirst {
		return
	}
	r.budget.mu.Lock()
	defer r.budget.mu.Unlock()
	p.data = data
	r.pins = append(r.pins, p)
}

// Detach undoes Attach.
func (p *Pin) Detach() {
	r := p.read.Swap(nil)
	if r == nil {
		return
	}
	r.budget.mu.Lock()
	defer r.budget.mu.Unlock()
	p.data = nil
	r.pins = slices.DeleteFunc(r.pins, func(other *Pin) bool { return other == p })
}

// Pinning returns q with a Pin for data.
func Pinning(q storage.Querier, data Pinned) storage.Querier {
	return &pinningQuerier{inner: q, data: data}
}

type pinningQuerier struct {
	inner storage.Querier
	data  Pinned
	pin   Pin
}

func (q *pinningQuerier) Select(ctx context.Context, sorted bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	q.pin.Attach(ctx, q.data)
	return q.inner.Select(ctx, sorted, h, ms...)
}

func (q *pinningQuerier) LabelValues(
	ctx context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher,
) ([]string, annotations.Annotations, error) {
	q.pin.Attach(ctx, q.data)
	return q.inner.LabelValues(ctx, name, hints, ms...)
}

func (q *pinningQuerier) LabelNames(
	ctx context.Context, hints *storage.LabelHints, ms ...*labels.Matcher,
) ([]string, annotations.Annotations, error) {
	q.pin.Attach(ctx, q.data)
	return q.inner.LabelNames(ctx, hints, ms...)
}

func (q *pinningQuerier) Close() error {
	q.pin.Detach()
	return q.inner.Close()
}
