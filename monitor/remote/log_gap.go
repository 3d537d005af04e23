// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// The leader's log may begin after the position of an endpoint, as after a catch-up from a snapshot.
// The feed then waits while another voter has entries of that gap, and the node is degraded, so it hands
// over to the voter with the longest log. The feed skips the gap if no voter has any of it.
//
// All nodes drop a backlog that exceeds its limits, but each at its own times, so some voter nearly
// always has a little more. A feed that inherits a backlog, and is overtaken by the truncation before
// it has caught up, therefore does not hand over again. A slow endpoint thus causes one transfer.

// logStart returns the index of the oldest entry that this node can send, now or once it is applied.
func (s *Shipper) logStart() uint64 {
	first := s.opts.Cluster.Log.FirstLogIndex()
	if first == 0 { // The log is empty.
		applied, _ := s.opts.FSM.Applied()
		return applied + 1
	}
	return first
}

// gapHolders describes what the other voters have of the entries before this node's log.
type gapHolders struct {
	found       bool // Whether a voter reports that it has some of them.
	unreachable bool // Whether a voter is running, but cannot be asked.
	mayReturn   bool // Whether a voter may have some once it has restarted.
}

// holdersOf looks for the voters that could send e entries before start.
func (s *Shipper) holdersOf(e *endpoint, start uint64) (h gapHolders) {
	c := s.opts.Cluster
	reports := c.Roster.Reports()
	for _, id := range c.Roster.Voters() {
		r, responds := reports[id]
		infos := attribute.Lookup(protocol.RemoteWriteAttr, reports, id).Value
		i := slices.IndexFunc(infos, func(o protocol.RemoteWriteEndpoint) bool { return o.ID == e.id })
		switch {
		case id == c.Roster.ID(), infos != nil && i < 0:
		case !responds && c.Roster.Alive(id):
			h.unreachable = true
		case infos == nil, r.Err != "":
			h.mayReturn = true
		// A voter whose log ends before start is about to replace it with a snapshot.
		case infos[i].LogStart < start && start <= r.LastIndex+1:
			h.found = true
		}
	}
	return h
}

// checkLogGaps is the health check for health.LacksBacklog. A healthy node has as much of every
// backlog as any other voter.
func (s *Shipper) checkLogGaps() health.Result {
	hasEndpoints, _ := s.hasEndpoints()
	if !hasEndpoints {
		return health.Result{}
	}
	result, start := health.OK(), s.logStart()
	for _, e := range s.activeEndpoints() {
		position, known := s.resumeIndex(e)
		if !known || position+1 >= start || !s.holdersOf(e, start).found {
			continue
		}
		_, waits := s.gapWaits.Load(e.id)
		if waits {
			return health.Degradedf("its Raft log lacks samples for the remote-write endpoint %s, which gets none until a voter that has them leads; "+
				"fix the faults of the other nodes", e.name)
		}
		result = health.Result{FailsAsLeader: true}
	}
	return result
}

// crossGap advances the feed to the first entry that this node's log contains, unless another voter
// takes over first. next is the entry that is missing.
func (f *feed) crossGap(ctx context.Context, next uint64) {
	if f.mayHandOver && f.shipper.logStart() > next {
		f.awaitHandover(ctx)
	}
	first := f.shipper.logStart()
	if ctx.Err() != nil || first <= next { // The log may have changed since the read.
		return
	}
	f.shipper.metrics.skipped.WithLabelValues(f.endpoint.name).Add(float64(first - next))
	f.shipper.opts.Logger.Error("Remote write fell behind Raft log compaction; the samples in these entries will not be sent",
		"remote_name", f.endpoint.name, "from", next, "to", first-1)
	f.enqueued.index, f.mayHandOver = first-1, false
}

// awaitHandover returns when ctx is done, or when no other voter will send the entries before this
// node's log. A voter that is down gets dropGrace to return.
func (f *feed) awaitHandover(ctx context.Context) {
	s := f.shipper
	s.gapWaits.Store(f.endpoint.id, f)
	defer s.gapWaits.CompareAndDelete(f.endpoint.id, f)
	began, lastSeen, initialStart := time.Now(), time.Now(), s.logStart()
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, pollInterval) {
		start := s.logStart()
		holders := s.holdersOf(f.endpoint, start)
		if holders.found || holders.unreachable {
			lastSeen = time.Now()
		}
		mayHaveEntries := holders.found || holders.unreachable || holders.mayReturn
		// Once the backlog outgrows this log too, the wait loses the samples that this node could send.
		losesMore := start > initialStart && time.Since(began) >= dropGrace
		if !mayHaveEntries || time.Since(lastSeen) >= dropGrace || losesMore {
			return
		}
		if f.sender.limiter.Allow("gap") {
			s.opts.Logger.Warn("Pausing remote write because the Raft log of this node lacks samples that another voter may have",
				"remote_name", f.endpoint.name, "from", f.enqueued.index+1, "to", start-1)
		}
		if f.delivered.Load().index < f.enqueued.index {
			f.advance(ctx) // The next leader need not repeat what the queue has delivered.
		}
	}
}
