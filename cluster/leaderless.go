// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"fmt"
	"time"
)

// Leaderless implements cluster.Node.Leaderless.
func (c *leaderClient) Leaderless() error {
	contact := c.lastContact()
	age, patience := time.Since(contact), c.timeouts.request()
	if age < patience || contact.IsZero() {
		return nil
	}
	if c.peers.Quorum(c.raft.voters(), c.id).Lost() {
		return fmt.Errorf("%w for %s: this node reaches no quorum; see deucalion peers", errNoLeader, age.Round(time.Second))
	}
	// With a quorum, slow disks or CPUs may only have made an election fail.
	_, known := c.raft.leader()
	if known || age < 2*patience {
		return nil
	}
	return fmt.Errorf("%w for %s: no election has succeeded, or this node cannot reach the leader; see deucalion peers",
		errNoLeader, age.Round(time.Second))
}

type failFastKey struct{}

// failFast implements cluster.FailFast.
func failFast(ctx context.Context) context.Context {
	return context.WithValue(ctx, failFastKey{}, true)
}

// checkFailFast returns the error of Leaderless if ctx is derived from FailFast.
func (c *leaderClient) checkFailFast(ctx context.Context) error {
	if ctx.Value(failFastKey{}) == nil {
		return nil
	}
	return c.Leaderless()
}
