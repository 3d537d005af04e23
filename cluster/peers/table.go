// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package peers is what a node knows of the others, and what follows from it.
//
// Each node asks all others four times a second how they are. A Table holds the newest answers, and everything else reads them
// there: whether a majority is in reach (Quorum), whose clock is right (Clock), who has room, who could lead. Who needs to know
// something as it is now asks again with Table.Ask.
package peers

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/internal/attribute"
)

const (
	// Every is the pause between two questions to a node.
	Every = 250 * time.Millisecond
	// Lost is how old the newest answer of a node may be. With a load balancer that asks for readiness four times a second, a
	// node that is cut off is left out within 2 s.
	Lost = time.Second
	// askTimeout bounds a question.
	askTimeout = time.Second
)

// Question is what a node is asked.
type Question struct {
	// All wants what features only show, too.
	All bool `json:"all,omitempty"`
}

// Call is the name of the call that answers a Question with a Report.
const Call = "report"

// entry is what is known of a node.
type entry struct {
	answered time.Time // begin of the newest question that was answered, be it with an error
	at       time.Time // begin of the newest one that brought a report; zero: none did
	report   Report
	asking   bool // a question of Round is under way
}

// Table has the newest report of each node. Goroutine-safe.
type Table struct {
	calls    *wire.Calls
	clock    *Clock
	observer attribute.Observer // May be nil.

	mu    sync.Mutex // protects the following
	nodes map[string]entry
	moved chan struct{} // closed and replaced when a node tells something else
}

// NewTable returns an empty one. It tells clock the times of the others.
func NewTable(calls *wire.Calls, clock *Clock) *Table {
	return &Table{calls: calls, clock: clock, nodes: make(map[string]entry), moved: make(chan struct{})}
}

// SetAttributeObserver makes o receive the errors from decoding the attributes in this table's
// reports. It must be called before the first poll.
func (t *Table) SetAttributeObserver(o attribute.Observer) { t.observer = o }

// Round asks the nodes ids and does not wait for them. One that has not answered the last question gets no other. All calls end
// with ctx; wg counts them.
func (t *Table) Round(ctx context.Context, wg *sync.WaitGroup, ids []string) {
	for _, id := range ids {
		if !t.setAsking(id, true) {
			wg.Go(func() {
				defer t.setAsking(id, false)
				_, _ = t.AskOne(ctx, Question{}, id)
			})
		}
	}
}

// setAsking notes whether a question of Round is under way, and tells whether one was.
func (t *Table) setAsking(id string, asking bool) (was bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.nodes[id]
	was, e.asking = e.asking, asking
	t.nodes[id] = e
	return was
}

// Ask asks nodes at once, for a second at most, and leaves out those that do not answer.
func (t *Table) Ask(ctx context.Context, ids ...string) map[string]Report {
	var mu sync.Mutex
	var wg sync.WaitGroup
	out := make(map[string]Report)
	for _, id := range ids {
		wg.Go(func() {
			r, err := t.AskOne(ctx, Question{}, id)
			if err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			out[id] = r
		})
	}
	wg.Wait()
	return out
}

// AskOne asks one node, for a second at most.
func (t *Table) AskOne(ctx context.Context, q Question, id string) (Report, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	start := time.Now()
	r, err := wire.Ask[Report](ctx, t.calls, id, Call, q)
	if err == nil {
		r.node, r.observer = id, t.observer
		t.clock.hear(id, r.Times, time.Since(start))
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.nodes[id]
	alive := err == nil || errors.Is(err, wire.ErrRemote) && !errors.Is(err, wire.ErrWrongNode)
	if alive && start.After(e.answered) {
		e.answered = start
	}
	if err == nil && start.After(e.at) {
		changed := !maps.EqualFunc(e.report.Told, r.Told, slices.Equal[json.RawMessage]) || e.at.IsZero()
		e.at, e.report = start, r
		if changed {
			t.changeLocked()
		}
	}
	t.nodes[id] = e
	return r, err
}

// Answers tells whether a node has answered lately.
func (t *Table) Answers(id string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Since(t.nodes[id].answered) <= Lost
}

// Get returns the newest report of a node, and whether it is not older than Lost. Not to be changed.
func (t *Table) Get(id string) (r Report, fresh bool) { return t.Within(id, Lost) }

// Within returns the newest report of a node and reports whether it is at most maxAge old. The
// caller must not modify the report.
func (t *Table) Within(id string, maxAge time.Duration) (r Report, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.nodes[id]
	r = e.report
	r.stale = time.Since(e.at) > maxAge
	return r, !r.stale
}

// Fresh returns the reports of those nodes that have answered lately.
func (t *Table) Fresh(ids []string) map[string]Report {
	out := make(map[string]Report)
	for _, id := range ids {
		if r, ok := t.Get(id); ok {
			out[id] = r
		}
	}
	return out
}

// Change tells those who wait for Changed that a node has come or gone.
func (t *Table) Change() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.changeLocked()
}

func (t *Table) changeLocked() {
	close(t.moved)
	t.moved = make(chan struct{})
}

// Changed returns a channel that is closed when a node comes, goes, or tells something else after this call.
func (t *Table) Changed() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.moved
}
