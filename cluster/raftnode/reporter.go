// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"context"
	"errors"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
	"github.com/deucaliondb/deucalion/fsm"
)

// ReporterConfig is what NewReporter needs.
type ReporterConfig struct {
	ID, HTTPAddress, Version string // These describe this node.
	Timeouts                 Timeouts

	Raft       *Raft
	FSM        *fsm.FSM
	Life       *Lifecycle
	Network    *Network
	Leader     *LeaderClient
	Clock      *peers.Clock
	Disk       *disk.Monitor
	Recovery   *rejoin.State
	Conditions *health.Tracker
	// Received is called whenever the reports of other members have arrived.
	Received func()
}

// Reporter builds this node's report and collects the reports of all members.
type Reporter struct {
	id, httpAddress, version string // These describe this node.

	timeouts Timeouts
	raft     *Raft
	fsm      *fsm.FSM
	life     *Lifecycle
	network  *Network
	peers    *peers.Table
	clock    *peers.Clock
	disk     *disk.Monitor
	recovery *rejoin.State
	process  protocol.Process

	attributes attributeRegistry
	parts      []func(*peers.Report) // Only modified before Start.
}

// NewReporter returns a reporter, and makes it the source of the member table's own report.
func NewReporter(c ReporterConfig) *Reporter {
	s := &Reporter{
		id: c.ID, httpAddress: c.HTTPAddress, version: c.Version, timeouts: c.Timeouts, raft: c.Raft, fsm: c.FSM, life: c.Life,
		network: c.Network, peers: c.Network.Peers(), clock: c.Clock, disk: c.Disk, recovery: c.Recovery,
		process: protocol.Process{Run: gossip.RandomID(8), ElectionTimeout: c.Timeouts.Election()},
	}
	s.peers.Configure(peers.Options{
		ID: c.ID, Run: s.process.Run, Timeout: c.Timeouts.Election(), Report: s.Report, Dial: c.Network.testDial, Received: c.Received,
	})
	protocol.DegradedField.Publish(s, c.Conditions.Conditions)
	protocol.ElectionsField.Publish(s, c.Leader.Elections)
	protocol.BlocksBytesField.Publish(s, func() int64 { return c.FSM.Storage().BlocksSize() })
	return s
}

// Extend makes fill add its fields to every report, after those that this package sets. It must be
// called before Start.
func (s *Reporter) Extend(fill func(*peers.Report)) { s.parts = append(s.parts, fill) }

// Start serves the polls of other members. All attributes must have been published, because peers
// read a missing attribute as a vote.
func (s *Reporter) Start() { s.peers.Serve(s.life.Context()) }

// Report returns this node's response to a poll.
func (s *Reporter) Report(req protocol.PollRequest) peers.Report {
	wall, trusted, clockOff := s.clock.Now()
	applied, _ := s.fsm.Applied()
	term, isLeader := s.raft.LeadingTerm()
	r := peers.Report{
		HTTPAddress:  s.network.Advertised().Reachable(s.httpAddress),
		Version:      s.version,
		Level:        s.fsm.Level(),
		Leader:       isLeader,
		Term:         term,
		AppliedIndex: applied,
		CommitIndex:  s.raft.CommitIndex(),
		LastIndex:    s.raft.Get().LastIndex(),
		Voters:       s.raft.Voters(),
		Process:      s.process,
		Recovering:   s.recovery.Reason(),
		Disk:         s.disk.Level().String(),
		ClockOffset:  wall.Sub(trusted).Seconds(),
		ClockOff:     clockOff,
		Times:        s.clock.Times(),
		Told:         s.attributes.encode(req.All),
	}
	r.Process.Stopping = s.life.IsDraining()
	for _, fill := range s.parts {
		fill(&r)
	}
	if err := s.fsm.Corruption(); err != nil {
		r.Damaged = err.Error()
	}
	removed := s.life.Removal()
	if removed != nil {
		r.Err = removed.Error()
	}
	// A shutdown interrupts an entry that waits. That is no failure, because the next start applies it.
	if err := s.fsm.Err(); err != nil && !errors.Is(err, ErrStopped) && !errors.Is(err, context.Canceled) {
		r.Err = err.Error()
	}
	return r
}

// PollMembers returns the status of every member of the Raft configuration, in the order of the
// configuration. Before there is a configuration, it returns only this node. It polls the members
// concurrently for at most a second, and the results include their status fields.
func (s *Reporter) PollMembers(ctx context.Context) []peers.Status {
	servers := s.raft.Servers()
	if len(servers) == 0 {
		address := raft.ServerAddress(s.network.Advertised().Current())
		servers = []raft.Server{{ID: raft.ServerID(s.id), Address: address, Suffrage: raft.Nonvoter}}
	}
	members := peers.AskEach(servers, func(server raft.Server) peers.Status { return s.pollMember(ctx, server) })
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

// PollVotersOf returns the status of the voters that leader knows, or nil if it does not confirm its
// leadership.
func (s *Reporter) PollVotersOf(ctx context.Context, leader string) (voters []peers.Status) {
	report, err := s.peers.PollOne(ctx, protocol.PollRequest{}, leader)
	if err != nil || !report.Leader {
		return nil
	}
	for _, id := range report.Voters {
		voters = append(voters, s.pollMember(ctx, raft.Server{ID: raft.ServerID(id), Suffrage: raft.Voter}))
	}
	return voters
}

// pollMember returns the status of one member. If it is unreachable, the status comes from gossip.
func (s *Reporter) pollMember(ctx context.Context, server raft.Server) peers.Status {
	st := peers.Status{ID: string(server.ID), Voter: server.Suffrage == raft.Voter}
	m, _ := s.network.member(st.ID)
	r, err := s.peers.PollOne(ctx, protocol.PollRequest{All: true}, st.ID)
	if err != nil {
		r = peers.Report{HTTPAddress: m.HTTPAddress, Version: m.Version, Level: m.Level, Err: err.Error()}
	}
	st.Report, st.Alive, st.Address = r, err == nil || s.peers.Liveness(st.ID).Alive(), s.network.Address(st.ID)
	st.Restarting = s.peers.Restarting(st.ID, s.timeouts.Reconnect())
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
