// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package peers tracks the state of the other nodes in the cluster.
//
// Each node polls every member for a Report four times a second. A Table caches the latest reports,
// and other components read them from there: whether a quorum is reachable (Quorum), whose clock is
// wrong (Clock), which nodes have free disk space, and which could become the leader. A caller that
// needs current information polls again with Table.Poll.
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
	// PollInterval is the interval between two polls of a node.
	PollInterval = 250 * time.Millisecond
	// StaleAfter is the age at which a node's latest report becomes stale. With a load balancer
	// that probes readiness four times a second, a partitioned node is taken out of rotation within
	// 2 s.
	StaleAfter = time.Second
	// pollTimeout limits one poll.
	pollTimeout = time.Second
)

// PollRequest is the request of a poll.
type PollRequest struct {
	// All requests the node's status fields in addition to its attributes.
	All bool `json:"all,omitempty"`
}

// Call is the name of the RPC that takes a PollRequest and returns a Report.
const Call = "report"

// peerState is the result of the polls of one node. The times are those at which a poll started.
type peerState struct {
	respondedAt time.Time // The latest poll that got a response, even an error.
	reportedAt  time.Time // The latest poll that returned a report, or zero.
	report      Report
	polling     bool // Whether a poll started by PollAsync is in flight.
}

// Table holds the latest report of each node. Safe for concurrent use.
type Table struct {
	calls    *wire.RPC
	clock    *Clock
	observer attribute.Observer // May be nil.

	self      string        // See SetSelf.
	ownReport func() Report // May be nil.

	mu      sync.Mutex // Protects the fields below.
	nodes   map[string]peerState
	changed chan struct{} // Closed and replaced to wake the callers of Changed.
}

// NewTable returns an empty Table. It passes the times in the reports that it receives to clock.
func NewTable(calls *wire.RPC, clock *Clock) *Table {
	return &Table{calls: calls, clock: clock, nodes: make(map[string]peerState), changed: make(chan struct{})}
}

// SetAttributeObserver makes o receive the errors from decoding the attributes in this table's
// reports. It must be called before the first poll.
func (t *Table) SetAttributeObserver(o attribute.Observer) { t.observer = o }

// SetSelf makes PollAsync get the report of the local node id from report, which costs much less
// than an RPC. It must be called before the first poll.
func (t *Table) SetSelf(id string, report func() Report) { t.self, t.ownReport = id, report }

// PollAsync polls the given nodes in the background, skipping any whose previous poll is still in
// flight. The polls are added to wg and stop when ctx is done.
func (t *Table) PollAsync(ctx context.Context, wg *sync.WaitGroup, ids []string) {
	for _, id := range ids {
		if !t.setPolling(id, true) {
			wg.Go(func() {
				defer t.setPolling(id, false)
				if id == t.self && t.ownReport != nil {
					_, _ = t.poll(id, func() (Report, error) { return t.ownReport(), nil })
					return
				}
				_, _ = t.PollOne(ctx, PollRequest{}, id)
			})
		}
	}
}

// setPolling records whether a poll by PollAsync is in flight and returns the previous value.
func (t *Table) setPolling(id string, polling bool) (was bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.nodes[id]
	was, e.polling = e.polling, polling
	t.nodes[id] = e
	return was
}

// Poll polls the given nodes concurrently for at most a second. The result omits nodes that do not
// respond.
func (t *Table) Poll(ctx context.Context, ids ...string) map[string]Report {
	var mu sync.Mutex
	var wg sync.WaitGroup
	out := make(map[string]Report)
	for _, id := range ids {
		wg.Go(func() {
			r, err := t.PollOne(ctx, PollRequest{}, id)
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

// PollOne polls one node for at most a second and caches its report.
func (t *Table) PollOne(ctx context.Context, q PollRequest, id string) (Report, error) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	return t.poll(id, func() (Report, error) { return wire.CallJSON[Report](ctx, t.calls, id, Call, q) })
}

// poll gets the report of a node from fetch and caches it.
func (t *Table) poll(id string, fetch func() (Report, error)) (Report, error) {
	start := time.Now()
	r, err := fetch()
	if err == nil {
		r.node, r.observer = id, t.observer
		t.clock.record(id, r.Times, time.Since(start))
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.nodes[id]
	alive := err == nil || errors.Is(err, wire.ErrRemote) && !errors.Is(err, wire.ErrWrongNode)
	if alive && start.After(e.respondedAt) {
		e.respondedAt = start
	}
	if err == nil && start.After(e.reportedAt) {
		changed := !maps.EqualFunc(e.report.Told, r.Told, slices.Equal[json.RawMessage]) || e.reportedAt.IsZero()
		e.reportedAt, e.report = start, r
		if changed {
			t.changeLocked()
		}
	}
	t.nodes[id] = e
	return r, err
}

// Responsive reports whether a node has responded within StaleAfter, even if with an error.
func (t *Table) Responsive(id string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Since(t.nodes[id].respondedAt) <= StaleAfter
}

// Get returns the latest report of a node and reports whether it is at most StaleAfter old. The
// caller must not modify the report.
func (t *Table) Get(id string) (r Report, fresh bool) { return t.Within(id, StaleAfter) }

// Within returns the newest report of a node and reports whether it is at most maxAge old. The
// caller must not modify the report.
func (t *Table) Within(id string, maxAge time.Duration) (r Report, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.nodes[id]
	r = e.report
	r.stale = time.Since(e.reportedAt) > maxAge
	return r, !r.stale
}

// Fresh returns the reports of the given nodes that are at most StaleAfter old.
func (t *Table) Fresh(ids []string) map[string]Report {
	out := make(map[string]Report)
	for _, id := range ids {
		if r, ok := t.Get(id); ok {
			out[id] = r
		}
	}
	return out
}

// NotifyChanged wakes the callers of Changed. It is called when a node joins or leaves.
func (t *Table) NotifyChanged() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.changeLocked()
}

func (t *Table) changeLocked() {
	close(t.changed)
	t.changed = make(chan struct{})
}

// Changed returns a channel that is closed the next time that a node joins, leaves or changes one
// of its attributes.
func (t *Table) Changed() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changed
}
