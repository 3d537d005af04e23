// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"context"
	"time"
)

// Liveness is what the local node knows about whether another node is running.
type Liveness int

const (
	// Silent means that nothing has been heard of the node for Options.Timeout. It may be down,
	// paused, overloaded or cut off.
	Silent Liveness = iota
	// Exited means that the node's port refuses connections, and that the node has not been heard
	// of since. Unlike silence, this is proof.
	Exited
	// Unknown means that the Table has only just begun to watch the node.
	Unknown
	// Unreachable means that the node does not respond, but sends requests or responds to a third
	// node.
	Unreachable
	// Reachable means that the node responds.
	Reachable
)

// String returns the liveness in words.
func (l Liveness) String() string {
	return [...]string{"silent", "exited", "unknown", "running but unreachable", "reachable"}[l]
}

// Alive reports whether the node is running, as far as the local node knows.
func (l Liveness) Alive() bool { return l >= Unknown }

// inFlightTime is how long after a process has exited its messages may still arrive.
const inFlightTime = 500 * time.Millisecond

// member holds the evidence about one node. The times are zero if the event has not happened.
type member struct {
	report     Report
	reportedAt time.Time // A lower bound on when the report was built.

	// These times are on Table.awake.
	watchedAt   time.Time // When the watch began.
	respondedAt time.Time // The latest response, even if it was an error.
	heardAt     time.Time // The latest request from the node, or response of it to a third node.
	refusedAt   time.Time // The first refused connection since respondedAt.
	relayedAt   time.Time // When relay got the report in relayed.

	relay   string
	relayed Report

	crashedAt  time.Time // See Table.CrashedAt.
	crashedRun string
	restart    restart

	rejectsDials bool     // The node responds on an existing connection, but accepts no new ones.
	announced    Liveness // The liveness that the callers of Changed were last woken for.

	stopWatch context.CancelFunc // Nil unless the node is watched.
	abandon   context.CancelFunc // Cancels the watch's request in flight. May be nil.
	retry     chan struct{}      // Ends the watch's delay after a failure.
}

func (t *Table) livenessLocked(m *member) Liveness {
	now := t.awake.Now()
	recent := func(at time.Time) bool { return now.Sub(at) <= t.opts.Timeout }
	refused := !m.refusedAt.IsZero()
	switch {
	// A firewall or an outdated address can also refuse connections, but the node is then heard of.
	case refused && m.heardAt.Sub(m.refusedAt) < inFlightTime:
		return Exited
	case !refused && recent(m.respondedAt):
		return Reachable
	case recent(m.heardAt):
		return Unreachable
	case recent(m.watchedAt) && m.respondedAt.IsZero():
		return Unknown
	}
	return Silent
}

// updateLocked wakes the callers of Changed if the liveness of m has changed, and records a crash.
func (t *Table) updateLocked(m *member) {
	l := t.livenessLocked(m)
	if l == m.announced {
		return
	}
	if p := m.report.Process; l == Exited && p.Run != "" && !p.Stopping && p.Run != m.crashedRun {
		m.crashedAt, m.crashedRun = time.Now(), p.Run
	}
	m.announced = l
	t.changeLocked()
}

// heardLocked records indirect evidence that the given run of a node was alive at a time on
// Table.awake.
func (t *Table) heardLocked(m *member, run string, at time.Time) {
	if at.After(m.heardAt) {
		m.heardAt = at
	}
	if run == m.crashedRun && t.livenessLocked(m) != Exited {
		m.crashedAt, m.crashedRun = time.Time{}, ""
	}
	t.updateLocked(m)
}

// Liveness returns the liveness of node id.
func (t *Table) Liveness(id string) Liveness {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.livenessLocked(t.memberLocked(id))
}

// Responsive reports whether a node is Reachable.
func (t *Table) Responsive(id string) bool { return t.Liveness(id) == Reachable }

// Unresponsive returns for how long a watched node has not responded, without the pauses of the
// local process.
func (t *Table) Unresponsive(id string) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.memberLocked(id)
	if m.stopWatch == nil {
		return 0
	}
	now := t.awake.Now()
	return min(now.Sub(m.respondedAt), now.Sub(m.watchedAt))
}

// CannotReach returns those of the given nodes that do not respond or accept no new connections.
func (t *Table) CannotReach(ids []string) (out []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range ids {
		if m := t.memberLocked(id); t.livenessLocked(m) != Reachable || m.rejectsDials {
			out = append(out, id)
		}
	}
	return out
}

// CrashedAt returns when node id was last seen to exit without a graceful shutdown. It returns the
// zero time if that has not happened, or if the same run of the node has been heard of since.
func (t *Table) CrashedAt(id string) time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.memberLocked(id).crashedAt
}

// Live returns the latest report of a node that responds to the local node, or that responds to a
// third one, which is then returned as relay. That keeps the nodes' views equal while a link between
// two of them is down. A node whose liveness is Unknown has an empty report.
func (t *Table) Live(id string) (r Report, relay string, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.memberLocked(id)
	switch t.livenessLocked(m) {
	case Reachable, Unknown:
		r = m.report
		r.stale = time.Since(m.reportedAt) > t.opts.Timeout
		return r, "", true
	case Unreachable:
		r = m.relayed
		r.stale = true
		return r, m.relay, t.awake.Now().Sub(m.relayedAt) <= t.opts.Timeout
	}
	return Report{}, "", false
}
