// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const pollInterval = 500 * time.Millisecond

// balancedNode is what Wait needs to know of a cluster.Node.
type balancedNode struct {
	id          string
	isLeader    func() bool
	ready       func() error
	pollMembers func(context.Context) []peers.Status
}

// Wait returns once the load balancers have noticed that n has failed its readiness checks since
// stoppedAt. It returns earlier if ctx is done, or if the wait would help nobody.
func (c *balancerChecks) Wait(ctx context.Context, n balancedNode, stoppedAt time.Time, logger *slog.Logger) {
	for logged := false; ctx.Err() == nil; logged = true {
		remaining := time.Until(c.noticedAt(stoppedAt))
		isRemoved := !errors.Is(n.ready(), cluster.ErrDraining)
		// A stopping leader evaluates no rules, so it must make way at once.
		if remaining <= 0 || isRemoved || n.isLeader() || !othersHaveQuorum(n.id, n.pollMembers(ctx)) {
			return
		}
		if !logged {
			logger.Info("Serving requests until the load balancers have noticed the shutdown", "remaining", remaining.Round(time.Second))
		}
		timeutil.Sleep(ctx, min(remaining, pollInterval))
	}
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
