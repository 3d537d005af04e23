// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package balancer

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// MaxWait bounds the wait from the start of the shutdown. It covers two failed checks at
	// the 30 s that AWS uses by default, and leaves the later steps a part of shutdown.Timeout.
	MaxWait      = time.Minute + noticeMargin
	pollInterval = 500 * time.Millisecond
)

// Node is what Wait needs to know of a cluster.Node.
type Node struct {
	ID          string
	IsLeader    func() bool
	Ready       func() error
	PollMembers func(context.Context) []peers.Status
}

// Wait returns once the load balancers have stopped sending to n, which has failed its readiness
// checks since stoppedAt. It returns earlier if ctx is done, after MaxWait, or if the wait
// would help nobody.
func (w *Watch) Wait(ctx context.Context, n Node, stoppedAt time.Time, logger *slog.Logger) {
	ctx, cancel := context.WithDeadline(ctx, stoppedAt.Add(MaxWait))
	defer cancel()
	waited := func() time.Duration { return time.Since(stoppedAt).Round(100 * time.Millisecond) }
	for isWaiting := false; ; isWaiting = true {
		balancer, found := w.awaited(stoppedAt)
		if !found {
			if isWaiting {
				logger.Info("The load balancers have stopped sending requests", "after", waited())
			}
			return
		}
		about := logger.With("balancer", balancer.address, "user_agent", balancer.agent, "reason", balancer.reason)
		obstacle := n.obstacleToWaiting(ctx)
		if obstacle != "" {
			about.Info("Shutting down although a load balancer may still send requests, because "+obstacle, "after", waited())
			return
		}
		if !isWaiting {
			about.Info("Serving requests until the load balancers have noticed the shutdown", "limit", MaxWait)
		}
		timeutil.Sleep(ctx, pollInterval)
	}
}

// obstacleToWaiting returns why n must not wait for its load balancers, or "".
func (n Node) obstacleToWaiting(ctx context.Context) string {
	members := n.PollMembers(ctx)
	switch {
	case ctx.Err() != nil:
		return "the time limit is reached"
	case !errors.Is(n.Ready(), cluster.ErrDraining):
		return "this node was removed from the cluster"
	case !othersHaveQuorum(n.ID, members):
		return "the other nodes have no quorum without this one"
	case n.IsLeader():
		return "this node is still the leader, and evaluates no rules"
	}
	return ""
}

// othersHaveQuorum reports whether the cluster keeps its quorum without node self. If not, as with a
// single node or when all nodes stop, a load balancer has no better node to turn to.
func othersHaveQuorum(self string, members []peers.Status) bool {
	voters, staying := 0, 0
	for _, m := range members {
		if !m.Voter {
			continue
		}
		voters++
		if m.ID != self && m.CanVote() && !m.Process.Stopping {
			staying++
		}
	}
	return staying >= peers.Majority(voters)
}
