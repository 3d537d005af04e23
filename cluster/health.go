// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster/diskspace"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/internal/util/tick"
)

const (
	// fastPollInterval replaces peers.PollInterval while there is no quorum or the clock is still
	// unchecked.
	fastPollInterval = 50 * time.Millisecond

	// A leader contacts each follower every 100 to 200 ms. A follower is partitioned from the
	// leader if it has had no contact for leaderContactLost while another one had contact within
	// leaderContactRecent. If the leader has died, neither has had contact by then.
	leaderContactLost   = 750 * time.Millisecond
	leaderContactRecent = 400 * time.Millisecond

	// stepDownInterval is the minimum time between an unhealthy leader's attempts to step down.
	stepDownInterval = 5 * time.Second
)

// healthMonitor polls all members and uses their reports to check this node's contact with the
// leader, its quorum, its clock and its disk. If this node is an unhealthy leader, it transfers the
// leadership.
type healthMonitor struct {
	id          string // The ID of this node.
	raft        *raftHandle
	peers       *peers.Table
	clock       *peers.Clock
	disk        *diskspace.Disk
	transferrer *transferrer
	logger      *slog.Logger
	onDiskLevel func(diskspace.Level) // Called when the level changes.

	// Only used by the goroutine of run.
	quorum       peers.QuorumWatch
	lastStepDown time.Time

	mu               sync.Mutex // Protects the fields below.
	partitionedFrom  string     // A leader that other nodes are in contact with and this node is not.
	partitionedSince time.Time
}

// run polls and checks until ctx is done.
func (h *healthMonitor) run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	h.quorum.Lost = true
	for ctx.Err() == nil {
		h.peers.PollAsync(ctx, &wg, append(h.raft.otherMembers(), h.id))
		h.checkLeaderContact()
		h.quorum.Observe(h.peers.Quorum(h.raft.voters(), h.id), h.raft.isLeader(), h.logger)
		h.checkClock()
		h.disk.Watch(h.id, h.raft.voters(), h.peers, h.onDiskLevel)
		h.stepDownIfUnhealthy(ctx, &wg)
		if h.quorum.Lost || !h.clock.Ready() {
			Sleep(ctx, fastPollInterval)
		} else {
			Sleep(ctx, tick.Until(peers.PollInterval))
		}
	}
}

// leaderInContact returns the ID of the leader, or "" if this node has had no recent contact with
// one.
func (h *raftHandle) leaderInContact() string {
	if h.isLeader() {
		return h.id
	}
	if time.Since(h.get().LastContact()) > leaderContactRecent {
		return ""
	}
	id, _ := h.leader()
	return id
}

// checkLeaderContact records whether this node is partitioned from a leader that other nodes reach.
// Raft alone cannot distinguish that from an election, during which no node knows a leader.
func (h *healthMonitor) checkLeaderContact() {
	leader := ""
	if !h.raft.isLeader() && time.Since(h.raft.get().LastContact()) > leaderContactLost {
		for _, r := range h.peers.Fresh(h.raft.voters()) {
			if r.Hears != h.id { // Peers still name a former leader just after it has stepped down.
				leader = max(leader, r.Hears)
			}
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case leader == h.partitionedFrom:
		return
	case leader != "":
		h.logger.Warn("No contact with the leader, although other nodes reach it", "leader", leader)
	default:
		h.logger.Info("No longer partitioned from a leader that other nodes reach")
	}
	h.partitionedFrom, h.partitionedSince = leader, time.Now()
}

// partitionErr returns an error if this node is partitioned from a leader that other nodes reach.
// The condition must last for one poll interval, because at the end of an election the other nodes
// may simply learn of the leader first.
func (h *healthMonitor) partitionErr() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.partitionedFrom == "" || time.Since(h.partitionedSince) < peers.PollInterval {
		return nil
	}
	return fmt.Errorf("no contact with the leader %s, which other nodes reach", h.partitionedFrom)
}

// checkClock compares the clocks and logs when this node's clock becomes wrong or correct again.
// Polls use the same network path as Raft, so the comparison works even if gossip packets are lost.
func (h *healthMonitor) checkClock() {
	if len(h.raft.servers()) == 0 || !h.clock.Compare(h.raft.otherMembers()) {
		return
	}
	wall, trusted, off := h.clock.Now()
	logger := h.logger.With("clock", wall.UTC(), "cluster_time", trusted.UTC(), "offset", wall.Sub(trusted))
	if off {
		logger.Error("The clock of this node is wrong, so it is not ready, does not scrape and avoids being the leader; " +
			"correct the clock and check that NTP is running")
		return
	}
	logger.Info("The clock of this node is correct again, resuming")
}

// stepDownIfUnhealthy transfers the leadership in the background if this node is low on disk space
// or has a wrong clock, and another node is able to lead.
func (h *healthMonitor) stepDownIfUnhealthy(ctx context.Context, wg *sync.WaitGroup) {
	_, _, clockOff := h.clock.Now()
	if !h.raft.isLeader() || !clockOff && h.disk.Level() == diskspace.OK || time.Since(h.lastStepDown) < stepDownInterval {
		return
	}
	h.lastStepDown = time.Now()
	wg.Go(func() {
		to, err := h.transferrer.successor(ctx, "")
		if err != nil {
			return // No other node is able to lead.
		}
		if err := h.transferrer.transferTo(ctx, to); err != nil && ctx.Err() == nil {
			h.logger.Warn("Cannot transfer leadership away from this node, whose disk is nearly full or whose clock is wrong; will retry", "err", err)
		}
	})
}
