// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package peers holds the member table, the only source of knowledge about whether the other nodes
// are alive and what state they are in. It also has helpers that ask several nodes at once
// (parallel.go) and count their votes (tally.go).
//
// Each node keeps one request for a Report open to every other member (watch.go). The member sends
// its report as soon as it changes, and otherwise only its indexes and its time, five times per
// election timeout (serve.go). The request breaks as soon as the member's process exits. While any
// report is overdue, each response ends its request, so that both directions are tested.
//
// From these exchanges, a Table derives the liveness of each member (liveness.go), whether a quorum
// is reachable (Quorum), and whose clock is wrong (Clock). A caller that needs current indexes polls
// again with Table.Poll.
package peers

import (
	"context"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// PollInterval is the interval between the polls of a node that cannot hold a request open.
	PollInterval = 250 * time.Millisecond
	// StaleAfter is the age at which a report becomes stale in a Table without Options.Timeout.
	StaleAfter = time.Second
	// pollTimeout is the least time that a poll is given.
	pollTimeout = time.Second
)

// Options describes the local node to a Table.
type Options struct {
	ID string
	// Run is a random ID that differs between the runs of a node.
	Run string
	// Timeout is how long a member may be silent before it no longer counts as alive.
	Timeout time.Duration
	// Report builds the local node's current report.
	Report func(protocol.PollRequest) Report
	// Dial opens and closes a new connection to a member.
	Dial func(ctx context.Context, id string) error
	// Received is called after each report from a watched member. Optional.
	Received func()
}

// Table holds the latest report and the liveness of each node. Safe for concurrent use.
type Table struct {
	calls     *transport.RPC
	clock     *Clock
	observer  attribute.Observer // May be nil.
	opts      Options
	awake     timeutil.AwakeClock
	createdAt time.Time

	publishMu sync.Mutex // Keeps an older report of the local node from replacing a newer one.

	mu        sync.Mutex // Protects the fields below, and those of each member.
	members   map[string]*member
	changed   chan struct{} // Closed and replaced to wake the callers of Changed.
	changedAt time.Time
	version   uint64        // Counts the changes of the local node's report.
	published chan struct{} // Closed and replaced by Publish.
}

// NewTable returns an empty Table. It passes the times in the reports that it receives to clock.
func NewTable(calls *transport.RPC, clock *Clock) *Table {
	return &Table{
		calls: calls, clock: clock, opts: Options{Timeout: StaleAfter}, createdAt: time.Now(),
		members: make(map[string]*member), changed: make(chan struct{}), version: 1, published: make(chan struct{}),
	}
}

// SetAttributeObserver makes o receive the errors from decoding the attributes in this table's
// reports. It must be called before the first poll.
func (t *Table) SetAttributeObserver(o attribute.Observer) { t.observer = o }

// Configure sets the options. It must be called before any other method that takes a node ID.
func (t *Table) Configure(o Options) { t.opts = o }

// memberLocked returns the entry of node id, and creates it if necessary.
func (t *Table) memberLocked(id string) *member {
	m := t.members[id]
	if m == nil {
		m = &member{retry: make(chan struct{}, 1)}
		t.members[id] = m
	}
	return m
}

// Poll polls the given nodes concurrently. The result omits nodes that do not respond in time.
func (t *Table) Poll(ctx context.Context, ids ...string) map[string]Report {
	var mu sync.Mutex
	var wg sync.WaitGroup
	out := make(map[string]Report)
	for _, id := range ids {
		wg.Go(func() {
			r, err := t.PollOne(ctx, protocol.PollRequest{}, id)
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

// PollOne polls one node and caches its report. It waits for a fifth of Options.Timeout, but at
// least for a second.
func (t *Table) PollOne(ctx context.Context, q protocol.PollRequest, id string) (Report, error) {
	ctx, cancel := context.WithTimeout(ctx, max(pollTimeout, t.holdTime()))
	defer cancel()
	var r Report
	err := t.exchange(ctx, id, protocol.ReportRequest{PollRequest: q}, func(resp protocol.ReportResponse, _ time.Duration) bool {
		r = t.reportOf(id, resp.NodeReport)
		return true
	})
	return r, err
}

// Get returns the latest report of a node and reports whether it is fresh: it is at most
// Options.Timeout old, and the node has refused no connection since. The caller must not modify the
// report.
func (t *Table) Get(id string) (r Report, fresh bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.memberLocked(id)
	r = m.report
	r.stale = time.Since(m.reportedAt) > t.opts.Timeout || !m.refusedAt.IsZero()
	return r, !r.stale
}

// Within returns the newest report of a node and reports whether it is at most maxAge old. The
// caller must not modify the report.
func (t *Table) Within(id string, maxAge time.Duration) (r Report, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.memberLocked(id)
	r = m.report
	r.stale = time.Since(m.reportedAt) > maxAge
	return r, !r.stale
}

// BuiltAt returns the latest report of a node, and a time no later than that at which it was built.
func (t *Table) BuiltAt(id string) (Report, time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.memberLocked(id)
	return m.report, m.reportedAt
}

// Settled reports whether all watched members report on time, and Changed has been quiet for d.
func (t *Table) Settled(d time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, m := range t.members {
		if m.stopWatch != nil && time.Since(m.reportedAt) > t.holdTime()*3/2 {
			return false
		}
	}
	return time.Since(t.changedAt) >= d
}

// Fresh returns the fresh reports of the given nodes. See Get.
func (t *Table) Fresh(ids []string) map[string]Report {
	out := make(map[string]Report)
	for _, id := range ids {
		if r, ok := t.Get(id); ok {
			out[id] = r
		}
	}
	return out
}

// NotifyChanged wakes the callers of Changed.
func (t *Table) NotifyChanged() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.changeLocked()
}

func (t *Table) changeLocked() {
	t.changedAt = time.Now()
	close(t.changed)
	t.changed = make(chan struct{})
}

// Changed returns a channel that is closed the next time that the liveness of a node changes, or
// anything in its report besides indexes and measurements.
func (t *Table) Changed() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changed
}
