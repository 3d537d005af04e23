// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package failover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// handOverTimeout limits the transfer in HandOver.
	handOverTimeout = 3 * time.Second

	// MaxVoterLag is the number of entries by which a voter may lag and still count as caught up.
	MaxVoterLag = 256
)

// transferrer moves the leadership to another node.
type transferrer struct {
	id         string // The ID of this node.
	timeouts   raftnode.Timeouts
	raft       *raftnode.Raft
	leadership *raftnode.Leadership
	leader     *raftnode.LeaderClient
	fsm        *fsm.FSM
	life       *raftnode.Lifecycle
	peers      *peers.Table
	logger     *slog.Logger
	transfers  *prometheus.CounterVec
}

// transfer implements Manager.TransferLeadership.
func (t *transferrer) transfer(ctx context.Context, id string) error {
	previous, _, err := raftnode.RunOnLeader(ctx, t.leader, protocol.TransferLeaderCall, protocol.AdminRequest{Target: id}, t.transferAsLeader)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, t.timeouts.Election())
	defer cancel()
	for {
		leader, ok := t.raft.Leader()
		switch {
		case ok && id == "" && leader != previous, ok && leader == id:
			return nil
		case t.life.IsStopped():
			return raftnode.ErrStopped
		case t.fsm.Err() != nil:
			return raftnode.ErrFSMFailed
		case ctx.Err() != nil && ok:
			return fmt.Errorf("%w: node %s is the leader", raftnode.ErrTransfer, leader)
		case ctx.Err() != nil:
			return fmt.Errorf("%w: %w", raftnode.ErrNoLeader, ctx.Err())
		}
		timeutil.Sleep(ctx, 5*time.Millisecond)
	}
}

// transferAsLeader is the leader's part of TransferLeadership. It returns the ID of the previous
// leader, or "" if the target already is the leader.
func (t *transferrer) transferAsLeader(ctx context.Context, req protocol.AdminRequest) (previous string, err error) {
	if req.Target == t.id {
		return "", nil
	}
	to, err := t.successor(ctx, req.Target)
	if err != nil {
		return "", err
	}
	t.logger.Info("Transferring leadership on request", "to", to.ID, "requested_on", req.Requester)
	err = t.transferTo(ctx, to)
	if err != nil && !errors.Is(err, raftnode.ErrNotLeader) && !raftnode.IsPermanent(err) {
		// The cause is not wrapped, because an RPC response carries only one sentinel error.
		err = fmt.Errorf("%w: %s", raftnode.ErrTransfer, err)
	}
	return t.id, err
}

// transferToBest transfers the leadership to the fittest voter. If none is able to lead, Raft
// chooses the target.
func (t *transferrer) transferToBest(ctx context.Context) error {
	to, _ := t.successor(ctx, "")
	return t.transferTo(ctx, to)
}

// transferTo transfers the leadership to the given voter, or to one that Raft chooses if to has no
// ID. It returns when this node is no longer the leader, or fails after the election timeout. Reads
// and writes that arrive during the transfer are retried on the next leader.
func (t *transferrer) transferTo(ctx context.Context, to raft.Server) error {
	if !t.raft.IsLeader() {
		return raftnode.ErrNotLeader
	}
	if !t.raft.BeginTransfer() {
		return fmt.Errorf("%w: a leadership transfer is in progress", raftnode.ErrRejected)
	}
	ctx, cancel := context.WithTimeout(ctx, t.timeouts.Election())
	defer cancel()
	var f raft.Future
	if to.ID == "" {
		f = t.raft.Get().LeadershipTransfer()
	} else {
		f = t.raft.Get().LeadershipTransferToServer(to.ID, to.Address)
	}
	err := t.raft.Await(ctx, f)
	for err == nil && t.raft.IsLeader() {
		err = ctx.Err()
		if err == nil {
			timeutil.Sleep(ctx, 5*time.Millisecond)
		}
	}
	t.raft.EndTransfer()
	if err != nil {
		t.transfers.WithLabelValues("error").Inc()
		t.life.Go(t.leadership.WatchFailedTransfer)
		return fmt.Errorf("leadership transfer: %w", err)
	}
	t.transfers.WithLabelValues("ok").Inc()
	return nil
}

// successor returns the voter id if it is able to lead. If id is empty, it returns the best voter
// that is able to lead. Raft's own choice would ignore recovering and degraded nodes.
func (t *transferrer) successor(ctx context.Context, id string) (raft.Server, error) {
	servers := t.raft.Servers()
	reports := t.peers.Poll(ctx, t.raft.OtherMembers()...)
	if id != "" {
		return t.checkSuccessor(id, servers, reports)
	}
	ranked := rankSuccessors(raftnode.Voters(servers), reports)
	if len(ranked) == 0 {
		return raft.Server{}, fmt.Errorf("%w: no other voter is alive and able to lead", raftnode.ErrRejected)
	}
	return servers[slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.ID) == ranked[0] })], nil
}

// rankSuccessors returns the voters that have a report and are able to lead, best first. The chance
// that the transfer succeeds counts most, then the fitness, and then the applied index.
func rankSuccessors(voters []string, reports map[string]peers.Report) []string {
	var ranked []string
	var newest uint64
	for _, id := range slices.Backward(voters) {
		if r, ok := reports[id]; ok && r.CannotLeadReason() == "" {
			ranked, newest = append(ranked, id), max(newest, r.AppliedIndex)
		}
	}
	mayFail := func(r peers.Report) bool {
		return r.Process.Stopping || r.AppliedIndex+MaxVoterLag < newest || !r.Fitness.ReachesQuorum(len(voters))
	}
	slices.SortStableFunc(ranked, func(x, y string) int {
		a, b := reports[x], reports[y]
		return cmp.Or(
			health.FalseFirst(mayFail(a), mayFail(b)),
			health.CompareFitness(a.Fitness, b.Fitness),
			cmp.Compare(b.AppliedIndex, a.AppliedIndex),
		)
	})
	return ranked
}

// checkSuccessor returns the server with the given ID, or an error that says why it cannot lead.
func (t *transferrer) checkSuccessor(id string, servers []raft.Server, reports map[string]peers.Report) (raft.Server, error) {
	i := slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.ID) == id })
	if i < 0 {
		return raft.Server{}, fmt.Errorf("%w: %s is not a cluster member", raftnode.ErrUnknownNode, id)
	}
	r, responded := reports[id]
	reason := r.CannotLeadReason()
	switch {
	case servers[i].Suffrage != raft.Voter:
		reason = "is not a voter"
	case !responded:
		reason = "does not respond"
	case reason == "" && r.AppliedIndex+MaxVoterLag < t.raft.CommitIndex():
		reason = fmt.Sprintf("is %d entries behind", t.raft.CommitIndex()-r.AppliedIndex)
	}
	if reason != "" {
		return raft.Server{}, fmt.Errorf("%w: node %s %s", raftnode.ErrRejected, id, reason)
	}
	return servers[i], nil
}
