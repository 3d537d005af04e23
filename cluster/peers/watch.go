// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"context"
	"errors"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
)

// minRetryDelay is the delay after the first failed exchange. It is short because the next attempt
// shows whether the process has exited.
const minRetryDelay = 2 * time.Millisecond

// forgetAfter is how long the Table keeps the last report of a removed node.
const forgetAfter = time.Hour

// holdTime returns the longest time between two reports of a healthy node.
func (t *Table) holdTime() time.Duration { return t.opts.Timeout / 5 }

// maxLag returns the longest round trip for which a request stays open after a response. The delay
// of a request makes all of its reports seem older.
func (t *Table) maxLag() time.Duration { return t.holdTime() / 4 }

// Watch makes ids the nodes that the Table watches, and notices those that have fallen silent. It
// must be called at least once per second. The watches are added to wg and stop when ctx is done.
func (t *Table) Watch(ctx context.Context, wg *sync.WaitGroup, ids []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range ids {
		if m := t.memberLocked(id); m.stopWatch == nil {
			watchCtx, cancel := context.WithCancel(ctx)
			m.stopWatch, m.watchedAt = cancel, t.awake.Now()
			wg.Go(func() { t.watch(watchCtx, id, m) })
			t.changeLocked()
		}
	}
	for id, m := range t.members {
		if m.stopWatch != nil && !slices.Contains(ids, id) {
			m.stopWatch()
			m.stopWatch = nil
			t.changeLocked()
		}
		t.updateLocked(m)
		if id != t.opts.ID && t.isObsoleteLocked(m) {
			delete(t.members, id)
		}
	}
}

// isObsoleteLocked reports whether m is not a member, and has not been in contact for forgetAfter.
func (t *Table) isObsoleteLocked(m *member) bool {
	if m.stopWatch != nil {
		return false
	}
	now := t.awake.Now()
	return min(now.Sub(m.watchedAt), now.Sub(m.respondedAt), now.Sub(m.heardAt), now.Sub(m.refusedAt)) > forgetAfter
}

// watch keeps a request to node id open until ctx is done.
func (t *Table) watch(ctx context.Context, id string, m *member) {
	var version uint64
	for retryDelay := minRetryDelay; ctx.Err() == nil; {
		last, err := t.watchOnce(ctx, id, m, version)
		version = last.Version
		if err != nil || last.More { // The next report is overdue, so the node must not hold it.
			version = 0
		}
		if err == nil || last.More {
			retryDelay = minRetryDelay
		}
		delay, retry := PollInterval, (<-chan struct{})(nil)
		if err != nil {
			delay, retry = retryDelay, m.retry
			retryDelay = min(2*retryDelay, t.holdTime())
		} else if last.Version != 0 {
			continue
		}
		select {
		case <-ctx.Done():
		case <-retry:
		case <-time.After(delay):
		}
	}
}

// watchOnce makes one request, and returns its last response. That has More set if the request has
// ended while it was waiting for another.
func (t *Table) watchOnce(ctx context.Context, id string, m *member, version uint64) (last protocol.ReportResponse, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timeout := t.holdTime() + t.opts.Timeout
	silence := time.AfterFunc(timeout, cancel)
	defer silence.Stop()
	t.mu.Lock()
	m.abandon = cancel
	t.mu.Unlock()
	req := protocol.ReportRequest{From: t.opts.ID, Run: t.opts.Run, Version: version, Hold: t.holdTime(), Relay: t.overdueBesides(m), Sequence: true}
	err = t.exchange(ctx, id, req, func(resp protocol.ReportResponse, lag time.Duration) bool {
		silence.Reset(timeout)
		if t.opts.Received != nil {
			t.opts.Received()
		}
		t.checkDial(ctx, id, m)
		last = resp
		if resp.More && (lag > t.maxLag() || len(t.overdueBesides(m)) > 0) {
			last.More = false
			return false
		}
		return true
	})
	return last, err
}

// overdueBesides returns the watched nodes other than m whose reports do not arrive.
func (t *Table) overdueBesides(m *member) (ids []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, other := range t.members {
		overdue := !other.refusedAt.IsZero() || time.Since(other.reportedAt) > 2*t.holdTime()
		if other != m && other.stopWatch != nil && overdue {
			ids = append(ids, id)
		}
	}
	return ids
}

// checkDial tests whether a node that responds also accepts new connections, if a third node cannot
// reach it. An existing connection survives a new firewall rule or a full accept queue.
func (t *Table) checkDial(ctx context.Context, id string, m *member) {
	t.mu.Lock()
	suspected := m.rejectsDials
	for _, other := range t.members {
		fresh := other.stopWatch != nil && time.Since(other.reportedAt) <= t.opts.Timeout
		suspected = suspected || fresh && slices.Contains(other.report.Fitness.CannotReach, id)
	}
	t.mu.Unlock()
	if !suspected || t.opts.Dial == nil {
		return
	}
	// The node must not count as silent because of this wait.
	ctx, cancel := context.WithTimeout(ctx, 2*t.holdTime())
	defer cancel()
	err := t.opts.Dial(ctx, id)
	t.mu.Lock()
	defer t.mu.Unlock()
	m.rejectsDials = err != nil
}

// exchange sends one request to node id and records the outcome. It passes each response and its
// round-trip time to received, which returns false to end the request.
func (t *Table) exchange(ctx context.Context, id string, req protocol.ReportRequest, received func(protocol.ReportResponse, time.Duration) bool) error {
	start, awakeStart := time.Now(), t.awake.Now()
	isLocal := id == t.opts.ID // Only Publish may store the local report, because it counts the changes.
	var previous protocol.ReportResponse
	err := protocol.ReportCall.Do(ctx, t.calls, id, req, func(resp protocol.ReportResponse) bool {
		if resp.Readings != nil {
			resp.NodeReport, resp.Version = previous.NodeReport, previous.Version
			setReadings(&resp.NodeReport, *resp.Readings)
		}
		previous = resp
		roundTrip := time.Since(start) - resp.Held
		t.clock.record(id, resp.Times, roundTrip)
		if !isLocal {
			// The clock of the node may be faster than ours.
			t.storeResponse(id, resp, start.Add(resp.Held+min(roundTrip, 0)))
		}
		return received(resp, roundTrip)
	})
	if err == nil || isLocal {
		return err
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.memberLocked(id)
	switch {
	case errors.Is(err, transport.ErrRemote) && !errors.Is(err, transport.ErrWrongNode):
		t.respondedLocked(m)
	case errors.Is(err, syscall.ECONNREFUSED) && m.refusedAt.IsZero() && !m.respondedAt.After(awakeStart):
		m.refusedAt = t.awake.Now()
	}
	t.updateLocked(m)
	return err
}

// reportOf returns a report that node id has sent.
func (t *Table) reportOf(id string, r protocol.NodeReport) Report {
	return Report{NodeReport: r, node: id, observer: t.observer}
}

func (t *Table) storeResponse(id string, resp protocol.ReportResponse, builtAt time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.memberLocked(id)
	t.respondedLocked(m)
	t.storeLocked(m, t.reportOf(id, resp.NodeReport), builtAt)
	t.storeRelayedLocked(id, resp.Relayed)
	t.updateLocked(m)
}

func (t *Table) respondedLocked(m *member) { m.respondedAt, m.refusedAt = t.awake.Now(), time.Time{} }

// storeLocked caches a report that was built no earlier than builtAt, unless there is a newer one.
// It reports whether the node's state has changed.
func (t *Table) storeLocked(m *member, r Report, builtAt time.Time) (changed bool) {
	if builtAt.Before(m.reportedAt) {
		return false
	}
	changed = m.reportedAt.IsZero() || !sameState(m.report, r)
	m.report, m.reportedAt = r, builtAt
	m.restart.observe(r.Process)
	if r.Process.Run == m.crashedRun {
		m.crashedAt, m.crashedRun = time.Time{}, ""
	}
	if changed {
		t.changeLocked()
	}
	return changed
}

func (t *Table) storeRelayedLocked(relay string, reports map[string]protocol.RelayedReport) {
	for id, r := range reports {
		m, at := t.memberLocked(id), t.awake.Now().Add(-r.Age)
		if at.Before(m.relayedAt) {
			continue
		}
		report := t.reportOf(id, r.Report)
		if !sameState(m.relayed, report) {
			t.changeLocked()
		}
		m.relay, m.relayed, m.relayedAt = relay, report, at
		t.heardLocked(m, report.Process.Run, at)
	}
}
