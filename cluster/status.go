// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/diskspace"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/recovery"
	"github.com/deucaliondb/deucalion/cluster/snapshots"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/coordination/attribute"
)

// Status fields that describe the node's Raft state and storage.
var (
	catchUpField      = attribute.NewField[*snapshots.Progress]("catch_up")
	electionsField    = attribute.NewField[[]peers.Election]("elections")
	snapshotTimeField = attribute.NewField[time.Time]("snapshot_time")
	blocksBytesField  = attribute.NewField[int64]("blocks_bytes")
)

// inEffectField identifies the agreed configuration that the node has applied.
var inEffectField = attribute.NewField[string]("configuration_in_effect")

// configurationInEffect returns the value of inEffectField. It returns false whenever
// differencesField cannot be known, which tells readers that a missing differencesField is no proof
// of agreement.
func (n *Node) configurationInEffect() (string, bool) {
	_, known := n.settingsPoller.currentPoll()
	return n.Agreement().View().Agreed.Effective().Digest(), known
}

// Nodes returns the status of every member of the Raft configuration, in the order of the
// configuration. Before there is a configuration, it returns only this node. It polls the members
// concurrently for at most a second, and the results include their status fields.
func (n *Node) Nodes(ctx context.Context) []peers.Status { return n.status.pollMembers(ctx) }

// statusReporter builds this node's report and collects the reports of all members.
type statusReporter struct {
	id, httpAddress, version string // These describe this node.

	raft       *raftHandle
	fsm        *fsm.FSM
	life       *lifecycle
	network    *network
	peers      *peers.Table
	clock      *peers.Clock
	disk       *diskspace.Disk
	recovery   *recovery.State
	attributes *attributeRegistry
	fitness    *fitnessMonitor
	elector    *elector
	process    peers.Process
	reclaimer  *reclaimer
	stopping   *atomic.Bool
}

// report returns this node's response to a poll.
func (s *statusReporter) report(req peers.PollRequest) peers.Report {
	wall, trusted, clockOff := s.clock.Now()
	applied, _ := s.fsm.Applied()
	term, isLeader := s.raft.leadingTerm()
	r := peers.Report{
		HTTPAddress:  s.network.advertised.Reachable(s.httpAddress),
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
		Fitness:      s.fitness.report(),
		Told:         s.attributes.encode(req.All),
	}
	// The level may have returned to OK since it was read.
	r.Reclaiming = r.Disk != "" && (s.reclaimer.reclaiming() || s.disk.Level() == diskspace.OK)
	r.Process.Stopping = s.stopping.Load()
	r.Hears, r.Candidacy = s.elector.report(term)
	if err := s.fsm.Corruption(); err != nil {
		r.Damaged = err.Error()
	}
	if removed := s.life.removed.Load(); removed != nil {
		r.Err = removed.Error()
	}
	if s.fsm.Err() != nil {
		r.Err = s.fsm.Err().Error()
	}
	return r
}

// pollMembers implements Node.Nodes.
func (s *statusReporter) pollMembers(ctx context.Context) []peers.Status {
	servers := s.raft.servers()
	if len(servers) == 0 {
		address := raft.ServerAddress(s.network.advertised.Current())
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
	st.Restarting = s.peers.Restarting(st.ID, s.elector.timeouts.reconnect())
	if st.ID == s.id {
		st.Address = s.network.advertised.Current()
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
