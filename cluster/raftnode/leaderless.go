// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"context"
	"fmt"
	"time"
)

// Leaderless returns an error that wraps ErrNoLeader if this node has been without a leader for
// longer than an election takes. A request that waited for a leader would then most likely time
// out, and would keep its client from trying another node meanwhile.
func (c *LeaderClient) Leaderless() error {
	contact := c.lastContact()
	age, patience := time.Since(contact), c.timeouts.Request()
	if age < patience || contact.IsZero() {
		return nil
	}
	if c.peers.Quorum(c.raft.Voters(), c.id).Lost() {
		return fmt.Errorf("%w for %s: this node reaches no quorum; see deucalion peers", ErrNoLeader, age.Round(time.Second))
	}
	// With a quorum, slow disks or CPUs may only have made an election fail.
	_, known := c.raft.Leader()
	if known || age < 2*patience {
		return nil
	}
	return fmt.Errorf("%w for %s: no election has succeeded, or this node cannot reach the leader; see deucalion peers",
		ErrNoLeader, age.Round(time.Second))
}

type failFastKey struct{}

// FailFast implements cluster.FailFast.
func FailFast(ctx context.Context) context.Context {
	return context.WithValue(ctx, failFastKey{}, true)
}

// checkFailFast returns the error of Leaderless if ctx is derived from FailFast.
func (c *LeaderClient) checkFailFast(ctx context.Context) error {
	if ctx.Value(failFastKey{}) == nil {
		return nil
	}
	return c.Leaderless()
}
