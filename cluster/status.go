// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"encoding/json"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/internal/attribute"
)

// status is what this node says of itself, and what it knows of the others.
type status struct {
	*core
}

// report is the answer to peers.Call.
func (s *status) report(_ context.Context, q peers.Question) (peers.Report, error) {
	wall, trusted, off := s.clock.Now()
	applied, _ := s.fsm.Applied()
	term, leads := s.leading()
	r := peers.Report{
		HTTPAddress: s.cfg.HTTPAddress, Version: s.cfg.Version, Level: s.fsm.Level(),
		Leader: leads, Term: term, AppliedIndex: applied, CommitIndex: s.raft.CommitIndex(),
		LastIndex: s.raft.LastIndex(), Voters: s.Voters(), Hears: s.leaderInContact(),
		Recovering: s.recovery.Reason(), Disk: s.disk.Level().String(),
		ClockOffset: wall.Sub(trusted).Seconds(), ClockOff: off, Times: s.clock.Tell(),
		Told: s.attributes.encode(q.All),
	}
	if err := s.fsm.Damage(); err != nil {
		r.Damaged = err.Error()
	}
	if e := s.removed.Load(); e != nil {
		r.Err = e.Error()
	}
	if s.fsm.Err() != nil {
		r.Err = s.fsm.Err().Error()
	}
	return r, nil
}

// Nodes returns every member of the Raft configuration, in its order; before there is one, this node alone. Members
// are asked at once, for a second at most.
func (s *status) Nodes(ctx context.Context) []peers.Status {
	servers := s.servers()
	if len(servers) == 0 {
		servers = []raft.Server{{ID: raft.ServerID(s.id), Address: raft.ServerAddress(s.advertise.Address), Suffrage: raft.Nonvoter}}
	}
	out := make([]peers.Status, len(servers))
	var wg sync.WaitGroup
	for i, x := range servers {
		wg.Go(func() { out[i] = s.node(ctx, x) })
	}
	wg.Wait()
	var commit uint64
	for _, x := range out {
		commit = max(commit, x.CommitIndex)
	}
	for i := range out {
		if out[i].Role != peers.RoleUnreachable {
			out[i].Lag = commit - min(commit, out[i].AppliedIndex)
		}
	}
	return out
}

func (s *status) node(ctx context.Context, x raft.Server) peers.Status {
	st := peers.Status{ID: string(x.ID), Voter: x.Suffrage == raft.Voter}
	m, alive := s.gossip.Member(st.ID)
	r, err := s.table.AskOne(ctx, peers.Question{All: true}, st.ID)
	if err != nil {
		r = peers.Report{HTTPAddress: m.HTTPAddress, Version: m.Version, Level: m.Level, Err: err.Error()}
	}
	st.Report, st.Alive, st.Address = r, alive, s.address(st.ID)
	if st.ID == s.id {
		st.Address = s.advertise.Address
	}
	switch {
	case err != nil:
		st.Role = peers.RoleUnreachable
	case r.Leader:
		st.Role = peers.RoleLeader
	case st.Voter:
		st.Role = peers.RoleFollower
	default:
		st.Role = peers.RoleNonvoter
	}
	return st
}

// Member is a live node of the cluster.
type Member struct {
	ID string
	// Told holds the encoded node attributes from the member's latest report, however old. It must
	// not be modified. Read it through Attributes.
	Told map[string]json.RawMessage
	// Stale is true if the member has sent no report within the last second.
	Stale bool

	observer attribute.Observer
}

// Attributes returns the member's node attributes.
func (m Member) Attributes() attribute.Set {
	return attribute.Set{Node: m.ID, Values: m.Told, Stale: m.Stale, Observer: m.observer}
}

// Members returns the live members of the cluster by id, this node included. Nodes that gossip knows and the
// Raft configuration does not are left out. This node, too, asks itself what it tells: so it goes by that when the others do.
func (s *status) Members() []Member {
	ids := s.Servers()
	var out []Member
	for _, m := range s.gossip.Members() {
		if slices.Contains(ids, m.ID) {
			r, fresh := s.table.Get(m.ID)
			out = append(out, Member{ID: m.ID, Told: r.Told, Stale: !fresh, observer: r.Attributes().Observer})
		}
	}
	return out
}

// MembersChanged returns a channel that is closed when a member comes or goes, or tells something else, after this call.
func (s *status) MembersChanged() <-chan struct{} { return s.table.Changed() }
