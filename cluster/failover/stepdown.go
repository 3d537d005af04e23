// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package failover

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// minTenure is how long an unfit node leads before it steps down. It lets the other nodes, and
	// an operator who has asked for the transfer, learn the outcome of the election.
	minTenure = 2 * time.Second
	// The delay after a failed transfer doubles between these bounds, because each attempt blocks
	// writes for up to two election timeouts.
	minStepDownRetry = time.Second
	maxStepDownRetry = time.Minute
)

// stepDown transfers the leadership from an unfit leader to a fitter voter. It uses only
// connections that this node opens, so it works while nobody can connect to the leader.
//
// A full disk and a wrong clock do not wait for it; see healthMonitor.stepDownIfUnhealthy.
type stepDown struct {
	id          string // The ID of this node.
	raft        *raftnode.Raft
	peers       *peers.Table
	policy      *health.Policy
	transferrer *transferrer
	logger      *slog.Logger
}

// run checks this node's fitness whenever it is the leader, until ctx is done. It does not use
// WhileLeading, because an unfit leader may take long to start its term.
func (s *stepDown) run(ctx context.Context) {
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, raftnode.UntilCheck(s.peers)) {
		if term, ok := s.raft.LeadingTerm(); ok {
			s.watchTerm(ctx, term)
		}
	}
}

// watchTerm returns when this node no longer leads the term.
func (s *stepDown) watchTerm(ctx context.Context, term uint64) {
	failures := make(map[string]int) // By successor.
	retry, notBefore := minStepDownRetry, time.Now().Add(minTenure)
	for ; ctx.Err() == nil && s.raft.IsLeader() && s.raft.Term() == term; timeutil.Sleep(ctx, raftnode.UntilCheck(s.peers)) {
		if time.Now().Before(notBefore) {
			continue
		}
		to, reason := s.choose(failures)
		if to == "" {
			continue
		}
		err := s.transfer(ctx, to, reason)
		if err != nil && ctx.Err() == nil && s.raft.IsLeader() {
			s.logger.Warn("Cannot transfer leadership away from this degraded node; will retry", "to", to, "reason", reason, "err", err)
			failures[to]++
			notBefore, retry = time.Now().Add(retry), min(2*retry, maxStepDownRetry)
		}
	}
}

// choose returns a voter that is strictly fitter than this node, or "" if there is none. It takes
// the best of those to which the fewest transfers have failed.
func (s *stepDown) choose(failures map[string]int) (to string, reason health.Reason) {
	if len(s.policy.Report().Unfit) == 0 {
		return "", ""
	}
	voters := s.raft.Voters()
	reports := s.peers.Fresh(s.raft.OtherVoters())
	candidates := rankSuccessors(voters, reports)
	slices.SortStableFunc(candidates, func(a, b string) int { return failures[a] - failures[b] })
	for _, id := range candidates {
		r := reports[id]
		if reason, ok := s.policy.Fitter(r.Fitness); ok && !r.Process.Stopping && r.Fitness.ReachesQuorum(len(voters)) {
			return id, reason
		}
	}
	return "", ""
}

func (s *stepDown) transfer(ctx context.Context, id string, reason health.Reason) error {
	reports := s.peers.Poll(ctx, id)
	to, err := s.transferrer.checkSuccessor(id, s.raft.Servers(), reports)
	if err != nil {
		return err
	}
	s.logger.Warn("Transferring leadership because this node is degraded", "to", id, "reason", reason)
	s.policy.Transferring(reason)
	return s.transferrer.transferTo(ctx, to)
}
