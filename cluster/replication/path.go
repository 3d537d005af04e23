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
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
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
	calls.Handle(callPropose, MaxEntryBytes, p.proposer.handlePropose)
	calls.Handle(callProposeScrapes, maxScrapesBytes, p.proposer.handleProposeScrapes)
	calls.Handle(callFlushScrapes, 0, p.proposer.handleFlushScrapes)
	calls.Handle(callReadIndex, maxReadIndexRequest, p.readIndexer.handleReadIndex)
	calls.Handle(callTerm, 0, p.readIndexer.handleTerm)
	transport.HandleLongPoll(calls, callAwait, p.handleAwait)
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

// Propose implements cluster.Node.Propose.
func (p *Path) Propose(ctx context.Context, entry []byte) (fsm.Result, error) {
	start := time.Now()
	res, err := p.proposer.propose(ctx, entry)
	p.metrics.proposalDuration.Observe(time.Since(start).Seconds())
	p.metrics.proposals.WithLabelValues(proposalResultLabel(err)).Inc()
	return res, err
}

// ProposeAsLeader implements cluster.Node.ProposeAsLeader.
func (p *Path) ProposeAsLeader(ctx context.Context, entry []byte) (fsm.Result, error) {
	return p.proposer.proposeAsLeader(ctx, entry)
}

// CheckEntries implements cluster.Node.CheckEntries.
func (p *Path) CheckEntries(check func(ctx context.Context, entry []byte) error) {
	p.proposer.checks = append(p.proposer.checks, check)
}

// Put implements cluster.Node.Put.
func (p *Path) Put(ctx context.Context, term uint64, changes kv.Changes) error {
	return fsm.KVWriter{Proposer: p}.Put(ctx, term, changes)
}

// PutAsLeader implements cluster.Node.PutAsLeader.
func (p *Path) PutAsLeader(ctx context.Context, changes kv.Changes) error {
	data, err := fsm.EncodePut(kv.Unfenced, changes)
	if data == nil {
		return err
	}
	_, err = p.proposer.proposeAsLeader(ctx, data)
	return err
}

// ReadIndex implements cluster.Node.ReadIndex.
func (p *Path) ReadIndex(ctx context.Context) (uint64, error) {
	start := time.Now()
	defer func() { p.metrics.readIndexDuration.Observe(time.Since(start).Seconds()) }()
	index, _, err := raftnode.Retry(ctx, p.leader, func(ctx, _ context.Context) (uint64, error) {
		return p.readIndexer.readIndexOnce(ctx)
	})
	return index, err
}

// CannotCatchUp implements cluster.Node.CannotCatchUp.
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

// ConfirmLeader implements cluster.Node.ConfirmLeader.
func (p *Path) ConfirmLeader(ctx context.Context) error {
	err := p.leader.CheckLeader()
	if err == nil {
		_, err = p.readIndexer.leaderRounds.Do(ctx)
	}
	if err != nil {
		return fmt.Errorf("%w here: %w", raftnode.ErrNoLeader, err)
	}
	p.proposer.flushScrapes(ctx)
	return nil
}
