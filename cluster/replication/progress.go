// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package replication

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// Timing of the read index rounds that measure progress.
const (
	roundInterval        = time.Second
	roundStartupInterval = 50 * time.Millisecond  // Until the node has caught up for the first time.
	roundRetryInterval   = 250 * time.Millisecond // After a failed round.
)

// minStall is the shortest wait that counts as a stall.
const minStall = time.Second

// Progress holds the signal behind readiness, staleness, island mode and the replacement of a
// stalled leader. The cluster has made progress up to a time if a quorum then confirmed the leader (a
// read index round), and the leader was applying the entries that it had been given, or sending them over
// a slow link. Heartbeats alone prove nothing, because they are small and touch no disk.
type Progress struct {
	id        string // The ID of this node.
	timeouts  raftnode.Timeouts
	raft      *raftnode.Raft
	fsm       *fsm.FSM
	log       *raftlog.Stores
	life      *raftnode.Lifecycle
	peers     *peers.Table
	calls     *transport.RPC
	freshness *flow.Freshness
	logger    *slog.Logger

	// commits holds the entries that this node has given to Raft as the leader. forwards holds those
	// that it has sent to the leader.
	commits, forwards raftnode.StallTimer
	// backlog is pending while this node has committed entries to apply.
	backlog raftnode.StallTimer

	transfers transferState

	// Only used by observe.
	applied    uint64
	hasBacklog bool
	warned     bool

	mu        sync.Mutex // Protects the fields below.
	seen      time.Time
	appliedAt time.Time // When the FSM last advanced.
	verified  verifiedTerm
}

// ProgressConfig is what NewProgress needs.
type ProgressConfig struct {
	ID        string
	Timeouts  raftnode.Timeouts
	Raft      *raftnode.Raft
	FSM       *fsm.FSM
	Log       *raftlog.Stores
	Life      *raftnode.Lifecycle
	Peers     *peers.Table
	Calls     *transport.RPC
	Freshness *flow.Freshness
	Logger    *slog.Logger
}

// NewProgress returns a monitor that has seen no progress. Path.Start runs its rounds.
func NewProgress(c ProgressConfig) *Progress {
	return &Progress{
		id: c.ID, timeouts: c.Timeouts, raft: c.Raft, fsm: c.FSM, log: c.Log, life: c.Life, peers: c.Peers,
		calls: c.Calls, freshness: c.Freshness, logger: c.Logger,
	}
}

// Commits returns the timer of the entries that this node has given to Raft as the leader.
func (p *Progress) Commits() *raftnode.StallTimer { return &p.commits }

// ForwardStall returns how long the leader has answered none of the entries that this node has sent.
func (p *Progress) ForwardStall() time.Duration { return p.forwards.Stall() }

// Staleness returns an upper bound on how far this node's state is behind the writes that the
// cluster has been given, or math.MaxInt64 if it is unknown. It grows while the node has no contact
// with a leader, while it lags, and while the leader does not commit. It does not block.
func (p *Progress) Staleness() time.Duration {
	age, known := p.freshness.Age()
	if !known {
		return math.MaxInt64
	}
	return age
}

// run runs a read index round every second and right after a leader change, until ctx is done. It
// skips the rounds that the reports of the members replace.
func (p *Progress) run(ctx context.Context, r *readIndexer) {
	for ctx.Err() == nil {
		leaderCtx, start := r.leader.Context(), time.Now()
		term := p.raft.Term()
		index, err := uint64(0), raftnode.ErrStopped
		if !p.life.IsStopped() && p.fsm.Err() == nil {
			index, err = r.readIndexOnce(ctx)
		}
		wait := roundRetryInterval
		if err == nil {
			p.record(start, time.Now(), index)
			wait = timeutil.Until(roundInterval) // Nodes with synchronized clocks share a round.
		}
		_, caughtUp := p.freshness.Age()
		if !caughtUp {
			wait = roundStartupInterval
		}
		p.setVerified(term, start, err == nil)
		p.awaitRound(ctx, leaderCtx, wait)
	}
}

// awaitRound returns when the next round is due.
func (p *Progress) awaitRound(ctx, leaderCtx context.Context, wait time.Duration) {
	for {
		select {
		case <-ctx.Done():
		case <-time.After(wait):
			if p.reportsReplaceRound() {
				wait = timeutil.Until(roundInterval)
				continue
			}
		case <-leaderCtx.Done():
			// Avoid a busy loop: once the node rejects requests, every leaderCtx is already
			// canceled.
			timeutil.Sleep(ctx, raftnode.MinBackoff)
		}
		return
	}
}

// record takes the result of a round that lasted from start until end.
func (p *Progress) record(start, end time.Time, index uint64) {
	stall := p.LeaderStall()
	seen := end.Add(-stall)
	if seen.Before(start) {
		start = seen
	}
	p.freshness.Add(start, index)
	p.mu.Lock()
	defer p.mu.Unlock()
	// The stall is rounded and reported late, so its beginning seems to move. That is no progress.
	if stall < p.timeouts.Stall() || p.seen.IsZero() || seen.Before(p.seen) {
		p.seen = seen
	}
}

// LastSeen returns the last time at which this node knew of a leader that had a quorum and
// committed its entries, or the zero time if it has not since it started. It does not block.
func (p *Progress) LastSeen() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.seen
}

// Advancing reports whether both the cluster and this node's FSM have recently made progress.
func (p *Progress) Advancing() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(time.Since(p.seen), time.Since(p.appliedAt)) < p.timeouts.Stall()
}

// Observe checks whether the FSM has advanced. It must be called with each health check.
func (p *Progress) Observe() {
	p.observeTransfers()
	applied, _ := p.fsm.Applied()
	if applied != p.applied {
		p.applied = applied
		p.commits.Advance()
		p.backlog.Advance()
		p.mu.Lock()
		p.appliedAt = time.Now()
		p.mu.Unlock()
	}
	// A follower is also behind if the entries or the commit index do not reach it. That is not its
	// own fault, and must not keep it from giving up on the leader.
	hasBacklog := p.freshness.Behind() && p.raft.CommitIndex() > applied
	if hasBacklog != p.hasBacklog {
		p.hasBacklog = hasBacklog
		if hasBacklog {
			p.backlog.Begin()
		} else {
			p.backlog.End(true)
		}
	}
	stall := max(p.LeaderStall(), p.log.PendingWrite())
	switch {
	case stall >= p.timeouts.Election() && !p.warned:
		p.warned = true
		p.logger.Warn("Log entries are not being committed", "cause", p.Cause())
	case stall < minStall && p.warned:
		p.warned = false
		p.logger.Info("Log entries are no longer stalled")
	}
}

// LeaderStall returns how long the leader has had pending entries without applying any. The result
// is rounded down, so that a busy leader's report does not change all the time.
func (p *Progress) LeaderStall() time.Duration {
	term, leader := p.raft.TermAndLeader()
	if leader == p.id {
		stall := p.commits.Stall()
		if stall >= minStall {
			return stall.Truncate(minStall / 2)
		}
	} else if leader != "" {
		r, fresh := p.peers.Get(leader)
		if fresh && r.Term == term {
			return r.Candidacy.Stalled
		}
	}
	return 0
}

// Stuck reports whether this node's own disk or FSM is not making progress.
func (p *Progress) Stuck() bool {
	return p.backlog.Stall() >= p.timeouts.Election() || p.log.PendingWrite() >= p.timeouts.Election()
}

// Cause explains why this node sees no progress.
func (p *Progress) Cause() string {
	leader, known := p.raft.Leader()
	stall, write := p.LeaderStall(), p.log.PendingWrite()
	switch {
	case write >= minStall:
		return fmt.Sprintf("a write to the Raft log has been hanging for %s; check the disk", write.Round(time.Second))
	case !known:
		return "there is no leader"
	case stall > 0:
		return fmt.Sprintf("the leader %s has committed none of its pending entries for %s; "+
			"check the disks and CPU limits of the nodes, and the MTU of the network between them", leader, stall)
	case p.freshness.Behind():
		applied, _ := p.fsm.Applied()
		return fmt.Sprintf("this node is behind the leader %s, at applied index %d and log index %d", leader, applied, p.raft.Get().LastIndex())
	}
	return fmt.Sprintf("the leader %s does not respond, or has no quorum", leader)
}
