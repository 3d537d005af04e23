// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package replication

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// Config is what New needs. The limits come from cluster.Config.
type Config struct {
	ID, Dir          string
	Timeouts         raftnode.Timeouts
	MaxInFlightBytes int64
	MaxStaleness     time.Duration

	Raft     *raftnode.Raft
	FSM      *fsm.FSM
	Life     *raftnode.Lifecycle
	Network  *raftnode.Network
	Leader   *raftnode.LeaderClient
	Progress *Progress
	Recovery *rejoin.State
	Space    func() disk.Reserve // Returns the free disk space, which limits proposals.

	Logger     *slog.Logger
	Registerer prometheus.Registerer // May be nil.
}

// Path serves writes and linearizable reads. Safe for concurrent use.
type Path struct {
	id           string // The ID of this node.
	timeouts     raftnode.Timeouts
	maxStaleness time.Duration

	raft     *raftnode.Raft
	fsm      *fsm.FSM
	life     *raftnode.Lifecycle
	network  *raftnode.Network
	leader   *raftnode.LeaderClient
	progress *Progress
	metrics  *metrics

	proposer    *proposer
	readIndexer *readIndexer
}

// New creates the components of this package and registers their RPC handlers.
func New(c Config) *Path {
	m := newMetrics(c.Registerer)
	p := &Path{
		id: c.ID, timeouts: c.Timeouts, maxStaleness: c.MaxStaleness, raft: c.Raft, fsm: c.FSM, life: c.Life, network: c.Network,
		leader: c.Leader, progress: c.Progress, metrics: m,
		proposer: newProposer(c, m), readIndexer: newReadIndexer(c, m),
	}
	calls := c.Network.Calls()
	protocol.ProposeCall.Handle(calls, MaxEntryBytes, p.proposer.handlePropose)
	protocol.ProposeScrapesCall.Handle(calls, maxScrapesBytes, p.proposer.handleProposeScrapes)
	protocol.FlushScrapesCall.Handle(calls, 0, p.proposer.handleFlushScrapes)
	protocol.ReadIndexCall.Handle(calls, maxReadIndexRequest, p.readIndexer.handleReadIndex)
	protocol.TermCall.Handle(calls, 0, p.readIndexer.handleTerm)
	protocol.AwaitCall.Handle(calls, p.handleAwait)
	return p
}

// Start measures the cluster's progress until the node stops. Raft must have started.
func (p *Path) Start() {
	p.life.Go(func(ctx context.Context) { p.progress.run(ctx, p.readIndexer) })
}

// Wait returns when the last rounds have ended. The node's goroutines must have been stopped.
func (p *Path) Wait() {
	p.readIndexer.leaderRounds.Wait()
	p.readIndexer.followerRounds.Wait()
	p.proposer.followerFlushes.Wait()
}

// SetMajorityBehind holds external writes back while a majority of the voters cannot flush its samples
// as fast as they arrive.
func (p *Path) SetMajorityBehind(behind bool) {
	p.proposer.backpressure.majorityBehind.Store(behind)
}

// Propose replicates entry and returns when it is committed and applied on the leader. It can be
// called on any node. The caller must not modify entry afterward, because Raft's caches keep it.
//
// Elections, lost connections and other transient errors are retried until ctx is done, or for 10 s
// if it has no deadline. The error then wraps ErrNoLeader, and the entry may or may not be in the
// log. After ErrOverloaded or ErrDiskFull, the entry was not proposed. The other errors are
// ErrTooLarge, ErrBadEntry, ErrStopped and ErrFSMFailed.
func (p *Path) Propose(ctx context.Context, data []byte) (fsm.Result, error) {
	return p.ProposeWith(ctx, data, entry.Mode{})
}

// ProposeWith is like Propose, with a choice of queues. It implements fsm.Proposer.
func (p *Path) ProposeWith(ctx context.Context, data []byte, mode entry.Mode) (fsm.Result, error) {
	start := time.Now()
	res, err := p.proposer.propose(ctx, data, mode)
	p.metrics.proposalDuration.Observe(time.Since(start).Seconds())
	p.metrics.proposals.WithLabelValues(proposalResultLabel(err)).Inc()
	return res, err
}

var _ fsm.RemoteProposer = (*Path)(nil)

// LastSlowTransfer returns when entries last advanced on a slow link to or from the leader, or the
// zero time. It implements fsm.RemoteProposer.
func (p *Path) LastSlowTransfer() time.Time { return p.progress.lastSlowTransfer() }

// ProposeAsLeader is like Propose, but fails unless this node is the leader, and retries only after
// a failed leadership transfer. Use it for a leader's decisions, which must not be forwarded to its
// successor. If the FSM rejects the entry, ProposeAsLeader returns that as an error.
func (p *Path) ProposeAsLeader(ctx context.Context, data []byte) (fsm.Result, error) {
	return p.proposer.proposeAsLeader(ctx, data, entry.Mode{})
}

// CheckEntries registers a check that the leader runs on each entry before it proposes the entry.
// An error keeps the entry out of the log. CheckEntries must be called before Start.
func (p *Path) CheckEntries(check func(ctx context.Context, entry []byte) error) {
	p.proposer.checks = append(p.proposer.checks, check)
}

// Put atomically commits changes to the replicated key-value store. It implements kv.Writer.
//
// Put works on any node: like Propose, it forwards the entry to the leader and retries across
// elections, for at most 10 seconds. Code that runs under WhileLeading passes its term as the
// fencing term, so that the write fails with fsm.ErrTermOver under a later leader. A LeaderTask
// gets no term, so it uses PutAsLeader. All other callers pass kv.Unfenced.
func (p *Path) Put(ctx context.Context, term uint64, changes kv.Changes) error {
	return fsm.KVWriter{Proposer: p}.Put(ctx, term, changes)
}

// PutAsLeader is like Put, but fails unless this node is the leader. As with ProposeAsLeader, the entry
// is never forwarded or retried, and needs no fencing term.
func (p *Path) PutAsLeader(ctx context.Context, changes kv.Changes) error {
	return p.PutAsLeaderWith(ctx, changes, entry.Mode{})
}

// PutAsLeaderWith is like PutAsLeader, with a choice of queues.
func (p *Path) PutAsLeaderWith(ctx context.Context, changes kv.Changes, mode entry.Mode) error {
	data, err := fsm.EncodePut(kv.Unfenced, changes)
	if data == nil {
		return err
	}
	_, err = p.proposer.proposeAsLeader(ctx, data, mode)
	return err
}

// ReadIndex returns an index that covers every write that any node acknowledged before the call.
// For a linearizable read, wait for that index with fsm.Wait and then read. It can be called on any
// node, and concurrent callers share a round. It retries until ctx is done, or for 10 s if ctx has
// no deadline. The error then wraps ErrNoLeader.
func (p *Path) ReadIndex(ctx context.Context) (uint64, error) {
	start := time.Now()
	defer func() { p.metrics.readIndexDuration.Observe(time.Since(start).Seconds()) }()
	index, _, err := raftnode.Retry(ctx, p.leader, func(ctx, _ context.Context) (uint64, error) {
		return p.readIndexer.readIndexOnce(ctx)
	})
	return index, err
}

// CannotCatchUp returns an error if a read need not wait for this node to apply index: the node has
// no leader, its disk is too full for the missing entries, or it has been trying to catch up for
// longer than a read waits. It does not block.
func (p *Path) CannotCatchUp(index uint64) error {
	if p.raft.Transport().RejectsEntries() && p.raft.Get().LastIndex() < index {
		return fmt.Errorf("%w: this node has stopped replicating", raftnode.ErrDiskFull)
	}
	lag := p.progress.freshness.Lag()
	if lag > raftnode.DefaultTimeout {
		return fmt.Errorf("this node has been behind the leader for %s", lag.Round(time.Second))
	}
	return p.leader.Leaderless()
}

// ConfirmLeader returns nil if this node is the leader and a quorum of the voters has confirmed
// that after the call began. The local state then includes every write that was acknowledged before
// the call, because the leader applies an entry before acknowledging it. ConfirmLeader does not
// retry, and fails as soon as this node loses the leadership. The error wraps ErrNoLeader.
//
// ConfirmLeader also commits the scrapes that wait for a beat on any node, and waits up to 2 s for
// them, so that a rule evaluation sees every scrape that has finished.
func (p *Path) ConfirmLeader(ctx context.Context) error {
	err := p.leader.CheckLeader()
	if err == nil {
		_, err = p.readIndexer.leaderIndex(ctx)
	}
	if err != nil {
		return fmt.Errorf("%w here: %w", raftnode.ErrNoLeader, err)
	}
	p.proposer.flushScrapes(ctx)
	return nil
}

// Leaderless is raftnode.LeaderClient.Leaderless: it returns an error if a request would most likely
// wait in vain.
func (p *Path) Leaderless() error { return p.leader.Leaderless() }

// Staleness is Progress.Staleness: an upper bound on how far a local read is behind.
func (p *Path) Staleness() time.Duration { return p.progress.Staleness() }
