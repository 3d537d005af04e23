// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// maxResponseHolds limits the duration of a request, in units of its hold time. The requester dates
// each report from the start of the request, so the drift of the two clocks adds up meanwhile.
const maxResponseHolds = 30

// Serve registers the handler for the requests of other nodes. Once running is done, it no longer
// holds requests open.
func (t *Table) Serve(running context.Context) {
	protocol.ReportCall.Handle(t.calls, func(ctx context.Context, req protocol.ReportRequest, send func(any) error) {
		start := time.Now()
		if t.receive(req) {
			holding, cancel := context.WithCancel(ctx)
			defer cancel()
			defer context.AfterFunc(running, cancel)()
			stopped := !t.sendPublished(holding, req, start, send)
			if !stopped || ctx.Err() != nil {
				return
			}
		}
		resp := protocol.ReportResponse{Held: time.Since(start), Relayed: t.relay(req.Relay)}
		// Read the version before the report, so that the requester cannot miss a change.
		if running.Err() == nil {
			resp.Version = t.own().version
		}
		resp.NodeReport = t.opts.Report(req.PollRequest).NodeReport
		_ = send(resp) // The requester notices a failure by itself.
	})
}

// sendPublished answers a requester that has the current report, whenever the report changes or the
// hold time is over. It returns false if ctx was done first.
func (t *Table) sendPublished(ctx context.Context, req protocol.ReportRequest, start time.Time, send func(any) error) bool {
	hold := max(req.Hold, PollInterval/2)
	for version, isFirst := req.Version, true; ; isFirst = false {
		p, ok := t.awaitPublication(ctx, version, hold)
		if !ok {
			return false
		}
		// The first response proves that the requester can reach this node. Later ones would hide a
		// failure of that direction, so they are only sent while the requester's own reports arrive.
		hears := t.hears(req.From)
		if !hears && !isFirst {
			return true
		}
		held := p.builtAt.Sub(start)
		more := req.Sequence && hears && len(req.Relay) == 0 && held < maxResponseHolds*hold
		var resp any = protocol.BriefReportResponse{Readings: readingsOf(p.report.NodeReport), Held: held, More: more}
		if isFirst || p.version != version {
			resp = protocol.ReportResponse{NodeReport: p.report.NodeReport, Version: p.version, Held: held, More: more, Relayed: t.relay(req.Relay)}
		}
		if err := send(resp); err != nil || !more {
			return true
		}
		version = p.version
	}
}

// awaitPublication returns the next report that differs from version, or else the first one after
// the next multiple of hold. All responses thus share the wakeup and the report of the health check.
func (t *Table) awaitPublication(ctx context.Context, version uint64, hold time.Duration) (publication, bool) {
	wait := timeutil.Until(hold)
	due, overdue := time.Now().Add(wait), time.NewTimer(wait+hold/10)
	defer overdue.Stop()
	for {
		p := t.own()
		if p.version != version || !p.builtAt.Before(due) {
			return p, true
		}
		select {
		case <-p.replaced:
		case <-overdue.C: // The health check has another interval, or waits for a disk.
			t.Publish()
		case <-ctx.Done():
			return p, false
		}
	}
}

// publication is the result of a call of Publish.
type publication struct {
	report   Report
	builtAt  time.Time
	version  uint64
	replaced <-chan struct{} // Closed by the next call.
}

func (t *Table) own() publication {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.memberLocked(t.opts.ID)
	return publication{m.report, m.reportedAt, t.version, t.published}
}

// hears reports whether the reports of node id arrive on time.
func (t *Table) hears(id string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.memberLocked(id)
	return m.stopWatch != nil && m.refusedAt.IsZero() && time.Since(m.reportedAt) <= t.holdTime()+t.maxLag()
}

// receive records a request as a sign of life, and reports whether its sender has the current report.
func (t *Table) receive(req protocol.ReportRequest) bool {
	if req.From == "" {
		return false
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
	return req.Version == t.version
}

// relay returns the fresh reports of the given nodes. It passes on only firsthand reports, so that
// two nodes cannot keep a dead one alive between them.
func (t *Table) relay(ids []string) (reports map[string]protocol.RelayedReport) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range ids {
		m := t.members[id]
		if m == nil || !m.refusedAt.IsZero() || time.Since(m.reportedAt) > t.opts.Timeout {
			continue
		}
		if reports == nil {
			reports = map[string]protocol.RelayedReport{}
		}
		reports[id] = protocol.RelayedReport{Report: m.report.NodeReport, Age: time.Since(m.reportedAt)}
	}
	return reports
}

// Publish builds the local node's report and stores it like that of any other member, so that the
// node acts on a change at about the same time as its peers. If the report has changed, the peers
// get it at once.
func (t *Table) Publish() {
	t.publishMu.Lock()
	defer t.publishMu.Unlock()
	builtAt := time.Now()
	r := t.opts.Report(protocol.PollRequest{})
	r.node, r.observer = t.opts.ID, t.observer
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.memberLocked(t.opts.ID)
	t.respondedLocked(m)
	if t.storeLocked(m, r, builtAt) {
		t.version++
	}
	close(t.published)
	t.published = make(chan struct{})
}
