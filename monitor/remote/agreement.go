// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// The nodes agree on which endpoints exist, and on the write_relabel_configs of each. All other
// settings are the leader's own, because they may hold credentials and never drop a sample.

const (
	// A leader with outvoted settings for an endpoint leaves the samples to its successor. It waits
	// for transferWait if another voter has the agreed settings, and for reportWait if a voter that
	// does not respond may have them. After that it sends with its own settings.
	transferWait = 2 * time.Minute
	reportWait   = 15 * time.Second
)

func hashesOf(endpoints []*endpoint) rollout.Hashes {
	hashes := rollout.Hashes{}
	for _, e := range endpoints {
		hashes[e.id] = e.relabeling
	}
	return hashes
}

// activeEndpoints returns the endpoints to which this node sends if it leads: those of its file,
// and those from before a reload that the majority has not followed yet. The latter take precedence.
func (s *Shipper) activeEndpoints() []*endpoint {
	view := s.agreement.View()
	want := view.Agreed[rollout.WriteRelabeling]
	s.mu.Lock()
	defer s.mu.Unlock()
	own := hashesOf(s.endpoints)
	before := len(s.previous)
	s.previous = slices.DeleteFunc(s.previous, func(e *endpoint) bool {
		vote, ok := own[e.id]
		if !ok {
			vote = rollout.Removed
		}
		// The reload that completes a majority takes effect without waiting for the commit.
		return want[e.id] != e.relabeling || vote == e.relabeling || view.Confirms(rollout.WriteRelabeling, e.id, vote)
	})
	if len(s.previous) != before {
		s.agreement.Keep(rollout.WriteRelabeling, hashesOf(s.previous))
	}
	active := slices.Clone(s.previous)
	for _, e := range s.endpoints {
		if !slices.ContainsFunc(s.previous, func(p *endpoint) bool { return p.id == e.id || p.key == e.key }) {
			active = append(active, e)
		}
	}
	return active
}

// awaitsSuccessor reports whether the feed of e must not start yet, because the samples that
// outvoted write_relabel_configs drop would never be sent.
func (t *shipTerm) awaitsSuccessor(e *endpoint) bool {
	// The registry's view may lag behind the log when a restarted node is elected.
	want, others := rollout.Read(t.opts.FSM)[rollout.WriteRelabeling], t.otherVoters()
	hash, isAgreed := want[e.id]
	// Unnamed sections that share a URL change their ID with their relabeling, but not their key.
	hasAgreed := func(o protocol.RemoteWriteEndpoint) bool {
		return want[o.ID] == o.Relabeling && (o.ID == e.id || o.Position == shortHash(e.key))
	}
	view := t.agreement.View()
	var wait time.Duration
	switch {
	case hash == e.relabeling, view.Confirms(rollout.WriteRelabeling, e.id, e.relabeling):
	case hash == rollout.Removed, others.any(hasAgreed), len(view.Holders(rollout.WriteRelabeling, e.id)) > 0:
		wait = transferWait
	case isAgreed && others.anyUnknown():
		wait = reportWait
	}
	since, waiting := t.waiting[e.key]
	if !waiting {
		since = time.Now()
	}
	if time.Since(since) >= wait {
		delete(t.waiting, e.key)
		return false
	}
	if t.waiting[e.key] = since; !waiting {
		t.opts.Logger.Warn("Not starting a remote-write queue with settings that differ from the agreed ones; another node will send the samples",
			"remote_name", e.name)
	}
	return true
}

// lacksAgreedEndpoint reports whether this node's file lacks an agreed endpoint that no majority
// votes to remove. New nodes inherit an endpoint without knowing it, so any position may be its own.
func (s *Shipper) lacksAgreedEndpoint() bool {
	view := s.agreement.View()
	for id, hash := range view.Agreed[rollout.WriteRelabeling] {
		_, has := view.Own()[rollout.WriteRelabeling][id]
		if !has && hash != rollout.Removed && !view.Confirms(rollout.WriteRelabeling, id, rollout.Removed) {
			return true
		}
	}
	return false
}

// checkAgreement is the health check for health.RemoteWriteDiffers.
func (s *Shipper) checkAgreement() health.Result {
	endpoints := s.currentEndpoints()
	if endpoints == nil {
		return health.Result{}
	}
	result := s.compareWithAgreed(endpoints)
	result.CanLead = result.State == health.Degraded && s.compareWithAgreed(s.activeEndpoints()).State == health.Healthy
	return result
}

func (s *Shipper) compareWithAgreed(endpoints []*endpoint) health.Result {
	view := s.agreement.View()
	want := view.Agreed[rollout.WriteRelabeling]
	// A change that only waits for its commit is no fault, and would make the node unfit for a while.
	confirmed := func(id, vote string) bool { return view.Confirms(rollout.WriteRelabeling, id, vote) }
	const advice = "; check this node's configuration file and whether its last reload failed"
	for _, e := range endpoints {
		switch hash, ok := want[e.id]; {
		case !ok, hash == e.relabeling, confirmed(e.id, e.relabeling):
		case hash == rollout.Removed:
			return health.Degradedf("a majority of the voters has removed the remote-write endpoint %s"+advice, e.name)
		default:
			return health.Degradedf("its write_relabel_configs for the remote-write endpoint %s differ from the agreed ones"+advice, e.name)
		}
	}
	own := hashesOf(endpoints)
	for id, hash := range want {
		if _, ok := own[id]; !ok && hash != rollout.Removed && !confirmed(id, rollout.Removed) {
			return health.Degradedf("it lacks a remote_write endpoint of the configuration in effect" + advice)
		}
	}
	return health.OK()
}

// followAgreement does the work that followers have in a rollout, until ctx is done.
func (s *Shipper) followAgreement(ctx context.Context) {
	s.poll(ctx, func() {
		if active := s.activeEndpoints(); len(active) > 0 { // Also releases the outdated endpoints.
			s.startPositions(ctx, active)
		}
	})
}

// startPositions records a first position for the agreed endpoints that the leader lacks, so that
// the log keeps their samples for the next leader.
func (s *Shipper) startPositions(ctx context.Context, endpoints []*endpoint) {
	var leaders voterEndpoints
	for _, r := range s.opts.Cluster.Roster.Reports() {
		if r.Leader {
			leaders = append(leaders, protocol.RemoteWriteAttr.Get(r).Value)
		}
	}
	if len(leaders) == 0 {
		return
	}
	want := s.agreement.View().Agreed[rollout.WriteRelabeling]
	out := entry.Shipped{Positions: map[string]uint64{}}
	for _, e := range endpoints {
		if want[e.id] != e.relabeling || leaders.any(func(o protocol.RemoteWriteEndpoint) bool { return o.ID == e.id && o.Relabeling == e.relabeling }) {
			continue
		}
		// This comes first. A position that is recorded later then cannot be far behind it.
		first := s.firstPosition(e, endpoints)
		_, known := s.resumeIndex(e)
		if !known {
			out.Positions[e.key] = first
		}
	}
	s.proposePositions(ctx, out)
}
