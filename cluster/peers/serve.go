// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/internal/util/tick"
)

// Serve registers the handler for the requests of other nodes. Once running is done, it no longer
// holds requests open.
func (t *Table) Serve(running context.Context) {
	wire.HandleJSON(t.calls, Call, func(ctx context.Context, req watchRequest) (any, error) {
		start := time.Now()
		if published := t.receive(req); published != nil {
			hold := tick.Until(max(req.Hold, PollInterval/2)) // Aligned, so that all responses share one wakeup.
			select {
			case <-published:
			case <-time.After(hold):
				if resp, ok := t.briefResponse(req, start, start.Add(hold)); ok {
					return resp, nil
				}
			case <-running.Done():
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		resp := watchResponse{Held: time.Since(start)}
		// Read the version before the report, so that the requester cannot miss a change.
		resp.Version, resp.Relayed = t.relay(req.Relay)
		if running.Err() != nil {
			resp.Version = 0
		}
		resp.Report = t.opts.Report(req.PollRequest)
		own, _, version := t.own()
		resp.Exact = version == resp.Version && sameState(own, resp.Report)
		return resp, nil
	})
}

// briefResponse returns the response for a request that was held from start until end, if its sender
// has the current report. The requests of all peers share one check for changes.
func (t *Table) briefResponse(req watchRequest, start, end time.Time) (briefResponse, bool) {
	if req.HasRun == "" || req.HasRun != t.opts.Run || len(req.Relay) > 0 {
		return briefResponse{}, false
	}
	t.publishMu.Lock()
	defer t.publishMu.Unlock()
	if _, builtAt, _ := t.own(); builtAt.Before(end) {
		t.publishLocked()
	}
	r, builtAt, version := t.own()
	return briefResponse{Readings: r.readings(), Held: builtAt.Sub(start)}, version == req.Version
}

// own returns the published report of the local node.
func (t *Table) own() (r Report, builtAt time.Time, version uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.memberLocked(t.opts.ID)
	return m.report, m.reportedAt, t.version
}

// receive records a request as a sign of life. If the sender already has the current report, it
// returns a channel that is closed when the report changes.
func (t *Table) receive(req watchRequest) <-chan struct{} {
	if req.From == "" {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.memberLocked(req.From)
	restarted := m.report.Process.Run != "" && req.Run != m.report.Process.Run
	if restarted && req.Version == 0 && m.abandon != nil {
		m.abandon() // The request went to the previous run, perhaps at another address.
	}
	if t.livenessLocked(m) != Reachable {
		select {
		case m.retry <- struct{}{}:
		default:
		}
	}
	t.heardLocked(m, req.Run, t.awake.Now())
	if req.Version != t.version {
		return nil
	}
	return t.published
}

// relay returns the version of the local report, and the fresh reports of the given nodes. It passes
// on only firsthand reports, so that two nodes cannot keep a dead one alive between them.
func (t *Table) relay(ids []string) (version uint64, reports map[string]relayedReport) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range ids {
		m := t.members[id]
		if m == nil || !m.refusedAt.IsZero() || time.Since(m.reportedAt) > t.opts.Timeout {
			continue
		}
		if reports == nil {
			reports = map[string]relayedReport{}
		}
		reports[id] = relayedReport{m.report, time.Since(m.reportedAt)}
	}
	return t.version, reports
}

// Publish builds the local node's report and stores it like that of any other member, so that the
// node acts on a change at about the same time as its peers. If the report has changed, the peers
// get it at once.
func (t *Table) Publish() {
	t.publishMu.Lock()
	defer t.publishMu.Unlock()
	t.publishLocked()
}

// publishLocked implements Publish. t.publishMu must be held.
func (t *Table) publishLocked() {
	builtAt := time.Now()
	r := t.opts.Report(PollRequest{})
	r.node, r.observer = t.opts.ID, t.observer
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.memberLocked(t.opts.ID)
	t.respondedLocked(m)
	if t.storeLocked(m, r, builtAt) {
		t.version++
		close(t.published)
		t.published = make(chan struct{})
	}
}
