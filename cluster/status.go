// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/diskspace"
	"github.com/deucaliondb/deucalion/cluster/identity"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/recovery"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/coordination/attribute"
	"github.com/deucaliondb/deucalion/internal/coordination/health"
)

// Status fields that describe the node's Raft state and storage.
var (
	electionsField   = attribute.NewField[[]peers.Election]("elections")
	blocksBytesField = attribute.NewField[int64]("blocks_bytes")
)

// ReporterConfig is what newStatusReporter needs.
type ReporterConfig struct {
	ID, HTTPAddress, Version string // These describe this node.
	Timeouts                 timeouts

	Raft       *raftHandle
	FSM        *fsm.FSM
	Life       *lifecycle
	Network    *network
	Leader     *leaderClient
	Clock      *peers.Clock
	Disk       *diskspace.Disk
	Recovery   *recovery.State
	Conditions *health.Tracker
	// Received is called whenever the reports of other members have arrived.
	Received func()
}

// statusReporter builds this node's report and collects the reports of all members.
type statusReporter struct {
	id, httpAddress, version string // These describe this node.

	timeouts timeouts
	raft     *raftHandle
	fsm      *fsm.FSM
	life     *lifecycle
	network  *network
	peers    *peers.Table
	clock    *peers.Clock
	disk     *diskspace.Disk
	recovery *recovery.State
	process  peers.Process

	attributes attributeRegistry
	parts      []func(*peers.Report) // Only modified before Start.
}

// newStatusReporter returns a reporter, and makes it the source of the member table's own report.
func newStatusReporter(c ReporterConfig) *statusReporter {
	s := &statusReporter{
		id: c.ID, httpAddress: c.HTTPAddress, version: c.Version, timeouts: c.Timeouts, raft: c.Raft, fsm: c.FSM, life: c.Life,
		network: c.Network, peers: c.Network.Peers(), clock: c.Clock, disk: c.Disk, recovery: c.Recovery,
		process: peers.Process{Run: identity.Random(8), ElectionTimeout: c.Timeouts.election()},
	}
	s.peers.Configure(peers.Options{
		ID: c.ID, Run: s.process.Run, Timeout: c.Timeouts.election(), Report: s.report, Dial: c.Network.testDial, Received: c.Received,
	})
	health.DegradedField.Publish(s, c.Conditions.Conditions)
	electionsField.Publish(s, c.Leader.Elections)
	blocksBytesField.Publish(s, func() int64 { return c.FSM.Storage().BlocksSize() })
	return s
}

// Extend makes fill add its fields to every report, after those that this package sets. It must be
// called before Start.
func (s *statusReporter) Extend(fill func(*peers.Report)) { s.parts = append(s.parts, fill) }

// Start serves the polls of other members. All attributes must have been published, because peers
// read a missing attribute as a vote.
func (s *statusReporter) Start() { s.peers.Serve(s.life.Context()) }

// report returns this node's response to a poll.
func (s *statusReporter) report(req peers.PollRequest) peers.Report {
	wall, trusted, clockOff := s.clock.Now()
	applied, _ := s.fsm.Applied()
	term, isLeader := s.raft.leadingTerm()
	r := peers.Report{
		HTTPAddress:  s.network.Advertised().Reachable(s.httpAddress),
		Version:      s.version,
		Level:        s.fsm.Level(),
		Leader:       isLeader,
		Term:         term,
		AppliedIndex: applied,
		CommitIndex:  s.raft.commitIndex(),
		LastIndex:    s.raft.get().LastIndex(),
		Voters:       s.raft.voters(),
		Process:      s.process,
		Recovering:   s.recovery.Reason(),
		Disk:         s.disk.Level().String(),
		ClockOffset:  wall.Sub(trusted).Seconds(),
		ClockOff:     clockOff,
		Times:        s.clock.Times(),
		Told:         s.attributes.encode(req.All),
	}
	r.Process.Stopping = s.life.isDraining()
	for _, fill := range s.parts {
		fill(&r)
	}
	if err := s.fsm.Corruption(); err != nil {
		r.Damaged = err.Error()
	}
	if removed := s.life.removal(); removed != nil {
		r.Err = removed.Error()
	}
	if s.fsm.Err() != nil {
		r.Err = s.fsm.Err().Error()
	}
	return r
}

// pollMembers implements cluster.Node.Nodes.
func (s *statusReporter) pollMembers(ctx context.Context) []peers.Status {
	servers := s.raft.servers()
	if len(servers) == 0 {
		address := raft.ServerAddress(s.network.Advertised().Current())
		servers = []raft.Server{{ID: raft.ServerID(s.id), Address: address, Suffrage: raft.Nonvoter}}
	}
	members := make([]peers.Status, len(servers))
	var wg sync.WaitGroup
	for i, server := range servers {
		wg.Go(func() { members[i] = s.pollMember(ctx, server) })
	}
	wg.Wait()
	var commitIndex uint64
	for _, m := range members {
		commitIndex = max(commitIndex, m.CommitIndex)
	}
	for i := range members {
		if members[i].Role != peers.RoleUnreachable {
			members[i].Lag = commitIndex - min(commitIndex, members[i].AppliedIndex)
		}
	}
	return members
}

// pollVotersOf returns the status of the voters that leader knows, or nil if it does not confirm its
// leadership.
func (s *statusReporter) pollVotersOf(ctx context.Context, leader string) (voters []peers.Status) {
	report, err := s.peers.PollOne(ctx, peers.PollRequest{}, leader)
	if err != nil || !report.Leader {
		return nil
	}
	for _, id := range report.Voters {
		voters = append(voters, s.pollMember(ctx, raft.Server{ID: raft.ServerID(id), Suffrage: raft.Voter}))
	}
	return voters
}

// pollMember returns the status of one member. If it is unreachable, the status comes from gossip.
func (s *statusReporter) pollMember(ctx context.Context, server raft.Server) peers.Status {
	st := peers.Status{ID: string(server.ID), Voter: server.Suffrage == raft.Voter}
	m, _ := s.network.member(st.ID)
	r, err := s.peers.PollOne(ctx, peers.PollRequest{All: true}, st.ID)
	if err != nil {
		r = peers.Report{HTTPAddress: m.HTTPAddress, Version: m.Version, Level: m.Level, Err: err.Error()}
	}
	st.Report, st.Alive, st.Address = r, err == nil || s.peers.Liveness(st.ID).Alive(), s.network.address(st.ID)
	st.Restarting = s.peers.Restarting(st.ID, s.timeouts.reconnect())
	if st.ID == s.id {
		st.Address = s.network.Advertised().Current()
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
