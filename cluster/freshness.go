// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"math"
	"time"

	"github.com/deucaliondb/deucalion/internal/util/tick"
)

// Timing of the read index rounds that measure staleness.
const (
	freshnessInterval        = time.Second
	freshnessStartupInterval = 50 * time.Millisecond  // Until the node has caught up for the first time.
	freshnessRetryInterval   = 250 * time.Millisecond // After a failed round.
	freshnessTimeout         = 900 * time.Millisecond // For one round.
)

// Staleness returns an upper bound on how far this node's state is behind the leader's. That is the
// age of the newest read index round whose index this node has applied, or math.MaxInt64 if there
// is none. It does not block.
func (n *Node) Staleness() time.Duration {
	age, known := n.freshness.Age()
	if !known {
		return math.MaxInt64
	}
	return age
}

// LastLeaderContact returns the last time at which this node knew of a leader with a quorum, or the
// zero time if it has not since it started. It does not block.
func (n *Node) LastLeaderContact() time.Time { return n.freshness.Contact() }

// trackFreshness runs a read index round every second and right after a leader change. The leader
// does this too.
func (n *Node) trackFreshness(ctx context.Context) {
	for ctx.Err() == nil {
		leaderCtx := n.leaderWatch.leaderContext()
		start := time.Now()
		roundCtx, cancel := context.WithTimeout(ctx, freshnessTimeout)
		index, err := uint64(0), ErrStopped
		if !n.life.isStopped() && n.fsm.Err() == nil {
			index, err = n.readIndexer.readIndexOnce(roundCtx)
		}
		cancel()
		if err == nil {
			n.freshness.Add(start, index)
		}
		wait := tick.Until(freshnessInterval) // Nodes with synchronized clocks share a round.
		if err != nil {
			wait = freshnessRetryInterval
		}
		if _, caughtUp := n.freshness.Age(); !caughtUp {
			wait = freshnessStartupInterval
		}
		select {
		case <-ctx.Done():
		case <-time.After(wait):
		case <-leaderCtx.Done():
			// Avoid a busy loop: once the node rejects requests, every leaderCtx is already
			// canceled.
			Sleep(ctx, minBackoff)
		}
	}
}
