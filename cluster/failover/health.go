// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package failover

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/replication"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// stepDownInterval is the minimum time between an unhealthy leader's attempts to step down.
const stepDownInterval = 5 * time.Second

// healthMonitor keeps the member table up to date, and uses it to check the leader, the quorum, and
// this node's clock and disk. If this node is an unhealthy leader, it transfers the leadership.
type healthMonitor struct {
	id          string // The ID of this node.
	timeouts    raftnode.Timeouts
	raft        *raftnode.Raft
	peers       *peers.Table
	clock       *peers.Clock
	disk        *disk.Monitor
	progress    *replication.Progress
	elector     *elector
	transferrer *transferrer
	logger      *slog.Logger
	onDiskLevel func(disk.Level) // Called when the level changes.

	// Only used by the goroutine of run.
	logged       map[string]loggedMember
	quorum       peers.QuorumWatch
	lastStepDown time.Time
}

// loggedMember is what the log says about another member.
type loggedMember struct {
	liveness        peers.Liveness
	electionTimeout time.Duration
	// unreachableSince is when the member was first seen in its current state peers.Unreachable.
	unreachableSince time.Time
}

// run checks periodically and whenever the member table changes, until ctx is done.
func (h *healthMonitor) run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	h.quorum.Lost, h.logged = true, map[string]loggedMember{}
	for ctx.Err() == nil {
		changed, others := h.peers.Changed(), h.raft.OtherMembers()
		h.peers.Watch(ctx, &wg, others)
		h.progress.Observe()
		retry := h.elector.judge()
		h.peers.Publish()
		h.elector.act(ctx)
		for _, id := range others {
			m := h.logged[id]
			h.logLiveness(id, &m)
			h.logElectionTimeout(id, &m)
			h.logged[id] = m
		}
		h.quorum.Observe(h.peers.Quorum(h.raft.Voters(), h.id), h.raft.IsLeader(), h.logger)
		h.checkClock()
		h.disk.Watch(h.id, h.raft.Voters(), h.peers, h.onDiskLevel)
		h.stepDownIfUnhealthy(ctx, &wg)
		wait := raftnode.UntilCheck(h.peers)
		if h.timeouts.Election() < 5*raftnode.SettledCheckInterval { // A failover would be notably later.
			wait = timeutil.Until(raftnode.CheckInterval)
		}
		select {
		case <-ctx.Done():
		case <-time.After(cmp.Or(retry, wait)):
		case <-changed:
			// Publishing is a change itself, so an attribute that differs each time would spin.
			timeutil.Sleep(ctx, raftnode.MinBackoff)
		}
	}
}

// logLiveness logs a change in the liveness of another member.
func (h *healthMonitor) logLiveness(id string, m *loggedMember) {
	now := h.peers.Liveness(id)
	if now == peers.Unreachable {
		m.unreachableSince = cmp.Or(m.unreachableSince, time.Now())
		if time.Since(m.unreachableSince) < h.timeouts.Election()/2 {
			return // Every node passes through this state when it starts, pauses or resumes.
		}
	} else {
		m.unreachableSince = time.Time{}
	}
	if now == m.liveness || now == peers.Unknown {
		return
	}
	m.liveness = now
	level := slog.LevelWarn
	r, _ := h.peers.Get(id)
	if now == peers.Reachable || r.Process.Stopping {
		level = slog.LevelInfo
	}
	h.logger.Log(context.Background(), level, "The state of a member has changed", "peer", id, "state", now)
}

// logElectionTimeout warns once about each different election timeout of another member.
func (h *healthMonitor) logElectionTimeout(id string, m *loggedMember) {
	r, _ := h.peers.Get(id)
	own, other := h.timeouts.Election(), r.Process.ElectionTimeout
	if other != 0 && other != own && other != m.electionTimeout {
		h.logger.Warn("A member has a different --cluster.election-timeout, and the longer one can delay a failover; configure all nodes alike",
			"peer", id, "peer_timeout", other, "timeout", own)
	}
	m.electionTimeout = other
}

// checkClock compares the clocks and logs when this node's clock becomes wrong or correct again.
// Polls use the same network path as Raft, so the comparison works even if gossip packets are lost.
func (h *healthMonitor) checkClock() {
	if len(h.raft.Servers()) == 0 {
		return
	}
	changed := h.clock.Compare(h.raft.OtherMembers())
	if !changed {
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
	healthy := !clockOff && h.disk.Level() == disk.OK
	if !h.raft.IsLeader() || healthy || time.Since(h.lastStepDown) < stepDownInterval {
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
