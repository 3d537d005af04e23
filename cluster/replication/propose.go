// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package replication

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// MaxEntryBytes is the maximum size of a log entry. See cluster.MaxEntryBytes.
const MaxEntryBytes = entry.MaxBytes

// proposer admits entries, forwards them to the leader and, on the leader, hands them to Raft.
type proposer struct {
	timeouts raftnode.Timeouts
	raft     *raftnode.Raft
	calls    *transport.RPC
	leader   *raftnode.LeaderClient
	fsm      *fsm.FSM
	space    func() disk.Reserve
	progress *Progress
	metrics  *metrics

	backpressure   *backpressure
	inflight       *flow.Inflight
	urgentInflight *flow.Inflight // Separate, so that a backlog cannot make rules fail.
	smallWindow    *window        // See windowFor.
	largeWindow    *window
	groups         *flow.Groups[*proposal]
	checks         []func(ctx context.Context, entry []byte) error // Added by CheckEntries.

	// These fields serve the beat. See forward_scrapes.go.
	peers                *peers.Table
	outbox, clientOutbox *entry.Queue[*forwardedScrape] // Used on a follower.
	scrapes, ruleResults *entry.Queue[*proposal]        // Used on the leader.
	followerFlushes      *flow.Batcher                  // Batches the calls of flushFollowers.
}

func newProposer(c Config, m *metrics) *proposer {
	p := &proposer{
		timeouts: c.Timeouts, raft: c.Raft, calls: c.Network.Calls(), leader: c.Leader, fsm: c.FSM, space: c.Space,
		progress: c.Progress, metrics: m, peers: c.Network.Peers(),
		inflight:       flow.NewInflight(c.MaxInFlightBytes, m.inflightBytes),
		urgentInflight: flow.NewInflight(c.MaxInFlightBytes, m.inflightBytes),
		smallWindow:    newWindow(c.FSM.ApplyTime),
		largeWindow:    newWindow(c.FSM.ApplyTime),
		backpressure:   &backpressure{raft: c.Raft, logger: c.Logger, throttled: m.throttled, flushBehind: c.FSM.Storage().FlushBehind},
	}
	p.groups = flow.NewGroups(p.commitGroup)
	p.scrapes = entry.NewQueue(p.commitGroup)
	p.ruleResults = entry.NewQueue(p.commitGroup)
	p.outbox = entry.NewQueue(p.forwardScrapes)
	p.clientOutbox = entry.NewQueue(p.forwardScrapes)
	p.followerFlushes = flow.NewBatcher(c.Life.Context(), p.flushFollowers)
	return p
}

func proposalResultLabel(err error) string {
	switch {
	case err == nil:
		return "ok"
	case errors.Is(err, raftnode.ErrOverloaded):
		return "overloaded"
	case errors.Is(err, raftnode.ErrDiskFull):
		return "disk_full"
	case errors.Is(err, raftnode.ErrNoLeader):
		return "no_leader"
	default:
		return "error"
	}
}

func (p *proposer) propose(ctx context.Context, data []byte, mode entry.Mode) (fsm.Result, error) {
	if len(data) > MaxEntryBytes {
		return fsm.Result{}, fmt.Errorf("%w: the entry has %d bytes, the limit is %d", raftnode.ErrTooLarge, len(data), MaxEntryBytes)
	}
	ticket, err := p.admit(ctx, mode, data)
	if err != nil {
		return fsm.Result{}, err
	}
	defer ticket.Release()
	res, attempts, err := raftnode.Retry(ctx, p.leader, func(ctx, leaderCtx context.Context) (fsm.Result, error) {
		if p.raft.IsLeader() {
			return p.checkAndCommit(ctx, mode, data, ticket)
		}
		// A leader of the previous release may still serve at a lower level.
		if err := p.checkLevel(data); err != nil {
			return fsm.Result{}, err
		}
		return p.forward(ctx, leaderCtx, mode, data)
	})
	p.metrics.proposalRetries.Add(float64(attempts - 1))
	return res, err
}

func (p *proposer) proposeAsLeader(ctx context.Context, data []byte, mode entry.Mode) (fsm.Result, error) {
	term := p.raft.Term()
	if !p.raft.IsLeader() {
		return fsm.Result{}, raftnode.ErrNotLeader
	}
	ticket, err := p.admit(ctx, mode, data)
	if err != nil {
		return fsm.Result{}, err
	}
	defer ticket.Release()
	ctx, cancel := context.WithTimeout(ctx, p.timeouts.Request())
	defer cancel()
	res, err := p.checkAndCommit(ctx, mode, data, ticket)
	// Raft rejects entries during a leadership transfer, whose outcome decides whether they are needed.
	for errors.Is(err, raft.ErrLeadershipTransferInProgress) && ctx.Err() == nil {
		timeutil.Sleep(ctx, raftnode.MaxBackoff)
		if !p.raft.IsLeader() || p.raft.Term() != term {
			return fsm.Result{}, raftnode.ErrNotLeader
		}
		res, err = p.checkAndCommit(ctx, mode, data, ticket)
	}
	if err == nil && res.Err != "" {
		err = errors.New(res.Err)
	}
	return res, err
}

// admit waits briefly until the entry fits into the limit on in-flight bytes.
func (p *proposer) admit(ctx context.Context, mode entry.Mode, data []byte) (*flow.Ticket, error) {
	if mode.Urgent {
		return p.urgentInflight.Admit(ctx, len(data), mode.OnBeat)
	}
	return p.inflight.Admit(ctx, len(data), mode.OnBeat)
}

// forward sends the entry to the leader.
func (p *proposer) forward(ctx, leaderCtx context.Context, mode entry.Mode, data []byte) (res fsm.Result, err error) {
	p.metrics.forwarding.Inc()
	defer p.metrics.forwarding.Dec()
	var b []byte
	if mode.OnBeat {
		b, err = p.forwardOnBeat(ctx, mode.Schedule, data)
	}
	// The leader rejects a batch as a whole, so a bad entry may be that of another scrape.
	if !mode.OnBeat || errors.Is(err, raftnode.ErrBadEntry) {
		b, err = p.callLeader(ctx, leaderCtx, protocol.ProposeCall, data)
	}
	if err != nil {
		return res, err
	}
	if err := res.UnmarshalBinary(b); err != nil {
		return res, fmt.Errorf("decode the leader's response: %w", err)
	}
	return res, nil
}

// callLeader sends entries with the given call, and returns the response.
func (p *proposer) callLeader(ctx, leaderCtx context.Context, call transport.BinaryCall, body []byte) ([]byte, error) {
	p.progress.forwards.Begin()
	b, err := p.leader.Call(ctx, leaderCtx, 0, call, body)
	p.progress.forwards.End(err == nil || raftnode.IsPermanent(err)) // A rejection shows that the leader works.
	return b, err
}

// handlePropose serves an entry that another node has forwarded.
func (p *proposer) handlePropose(ctx context.Context, data []byte) ([]byte, error) {
	if err := p.leader.CheckLeader(); err != nil {
		return nil, err
	}
	ticket, err := p.admit(ctx, entry.Mode{}, data)
	if err != nil {
		return nil, err
	}
	defer ticket.Release()
	res, err := p.checkAndCommit(ctx, entry.Mode{}, data, ticket)
	if err != nil {
		return nil, err
	}
	return res.MarshalBinary()
}

func (p *proposer) checkAndCommit(ctx context.Context, mode entry.Mode, data []byte, t *flow.Ticket) (fsm.Result, error) {
	if err := p.check(ctx, data); err != nil {
		return fsm.Result{}, err
	}
	return p.commit(ctx, mode, data, t)
}

// check validates an entry on the leader. An entry that would make the FSM fail is rejected
// regardless of its origin: once in the log, it would stop every node, and do so again after every
// restart.
func (p *proposer) check(ctx context.Context, data []byte) error {
	if err := p.checkLevel(data); err != nil {
		return err
	}
	if err := p.checkDiskSpace(data); err != nil {
		return err
	}
	if err := p.backpressure.admit(ctx, data); err != nil {
		return err
	}
	if err := p.fsm.Check(data); err != nil {
		return fmt.Errorf("%w: %w", raftnode.ErrBadEntry, err)
	}
	for _, check := range p.checks {
		if err := check(ctx, data); err != nil {
			return err
		}
	}
	return nil
}

// checkLevel keeps entries out of the log until the cluster can serve, because Apply would give them
// the rules of an old log format level. The error is transient, since a leader raises the level first.
func (p *proposer) checkLevel(data []byte) error {
	if p.fsm.Settings().CanServe() || entry.KindOf(data) == entry.KindSettings {
		return nil
	}
	return fmt.Errorf("%w: the cluster has not reached log format level %d yet", raftnode.ErrNotLeader, entry.LevelPreviousRelease)
}

// checkDiskSpace returns an error if the leader or a majority of the nodes lacks the disk space for
// the entry.
func (p *proposer) checkDiskSpace(data []byte) error {
	err := p.space().CheckProposal(data)
	if errors.Is(err, disk.ErrHandingOver) {
		return fmt.Errorf("%w: %w", raftnode.ErrNotLeader, err)
	}
	return err
}
