// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"fmt"
	"time"
)

// Leaderless returns an error that wraps ErrNoLeader if this node has been without a leader for
// longer than an election takes. A request that waited for a leader would then most likely time
// out, and would keep its client from trying another node meanwhile.
func (n *Node) Leaderless() error {
	contact := n.progress.lastSeen()
	age, patience := time.Since(contact), n.timeouts().request()
	if age < patience || contact.IsZero() {
		return nil
	}
	if !n.HasQuorum() {
		return fmt.Errorf("%w for %s: this node reaches no quorum; see deucalion peers", ErrNoLeader, age.Round(time.Second))
	}
	// With a quorum, slow disks or CPUs may only have made an election fail.
	_, known := n.raft.leader()
	if known || age < 2*patience {
		return nil
	}
	return fmt.Errorf("%w for %s: no election has succeeded, or this node cannot reach the leader; see deucalion peers",
		ErrNoLeader, age.Round(time.Second))
}

type failFastKey struct{}

// FailFast returns a context whose requests do not wait for a leader once Node.Leaderless returns
// an error. It is for the requests of clients, which can turn to another node. Scrapes and rules
// cannot, so they wait.
func FailFast(ctx context.Context) context.Context {
	return context.WithValue(ctx, failFastKey{}, true)
}

// checkFailFast returns the error of Node.Leaderless if ctx is derived from FailFast.
func (c *leaderClient) checkFailFast(ctx context.Context) error {
	if ctx.Value(failFastKey{}) == nil {
		return nil
	}
	return c.leaderless()
}
