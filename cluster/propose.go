// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/internal/reserve"
	"github.com/deucaliondb/deucalion/cluster/internal/window"
	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/util/deferral"
	"github.com/deucaliondb/deucalion/internal/util/urgent"
)

const (
	// callPropose is the RPC that forwards an entry to the leader.
	callPropose = "propose"
	// callProposeDeferred is like callPropose, but the entry is preceded by the result of
	// deferral.Of, in nanoseconds.
	callProposeDeferred = "propose-deferred"
	deferralBytes       = 8
)

// Propose replicates entry and returns when it is committed and applied on the leader. It can be
// called on any node. The caller must not modify entry afterward, because Raft's caches keep it.
//
// Elections, lost connections and other transient errors are retried until ctx is done, or for 10 s
// if it has no deadline. The error then wraps ErrNoLeader, and the entry may or may not be in the
// log. After ErrOverloaded or ErrDiskFull, the entry was not proposed. The other errors are
// ErrTooLarge, ErrBadEntry, ErrLevel, ErrStopped and ErrFSMFailed.
func (n *Node) Propose(ctx context.Context, entry []byte) (fsm.Result, error) {
	start := time.Now()
	res, err := n.proposer.propose(ctx, entry)
	n.metrics.proposalDuration.Observe(time.Since(start).Seconds())
	n.metrics.proposals.WithLabelValues(proposalResultLabel(err)).Inc()
	return res, err
}

// ProposeAsLeader is like Propose, but fails unless this node is the leader, and does not retry.
// Use it for a leader's decisions, which must not be forwarded to its successor. If the FSM rejects
// the entry, ProposeAsLeader returns that as an error.
func (n *Node) ProposeAsLeader(ctx context.Context, entry []byte) (fsm.Result, error) {
	return n.proposer.proposeAsLeader(ctx, entry)
}

// CheckEntries registers a check that the leader runs on each entry before it proposes the entry.
// An error keeps the entry out of the log. CheckEntries must be called before Start.
func (n *Node) CheckEntries(check func(ctx context.Context, entry []byte) error) {
	n.proposer.checks = append(n.proposer.checks, check)
}

// proposer admits entries, forwards them to the leader and, on the leader, hands them to Raft.
type proposer struct {
	raft     *raftHandle
	leader   *leaderClient
	fsm      *fsm.FSM
	levels   *formatLevels
	space    func() reserve.Space
	progress *progressMonitor
	metrics  *metrics

	backpressure   *backpressure
	inflight       *flow.Inflight
	urgentInflight *flow.Inflight // Separate, so that a backlog cannot make rules fail.
	smallWindow    *window.Window // See windowFor.
	largeWindow    *window.Window
	groups         *flow.Groups[*proposal]
	checks         []func(ctx context.Context, entry []byte) error // Added by Node.CheckEntries.
}

func proposalResultLabel(err error) string {
	switch {
	case err == nil:
		return "ok"
	case errors.Is(err, ErrOverloaded):
		return "overloaded"
	case errors.Is(err, ErrDiskFull):
		return "disk_full"
	case errors.Is(err, ErrNoLeader):
		return "no_leader"
	default:
		return "error"
	}
}

// propose implements Node.Propose.
func (p *proposer) propose(ctx context.Context, data []byte) (fsm.Result, error) {
	if len(data) > MaxEntryBytes {
		return fsm.Result{}, fmt.Errorf("%w: the entry has %d bytes, the limit is %d", ErrTooLarge, len(data), MaxEntryBytes)
	}
	ticket, err := p.admit(ctx, data)
	if err != nil {
		return fsm.Result{}, err
	}
	defer ticket.Release()
	res, attempts, err := retry(ctx, p.leader, func(ctx, leaderCtx context.Context) (fsm.Result, error) {
		if p.raft.isLeader() {
			return p.checkAndCommit(ctx, data, ticket)
		}
		return p.forward(ctx, leaderCtx, data)
	})
	p.metrics.proposalRetries.Add(float64(attempts - 1))
	return res, err
}

// proposeAsLeader implements Node.ProposeAsLeader.
func (p *proposer) proposeAsLeader(ctx context.Context, data []byte) (fsm.Result, error) {
	if !p.raft.isLeader() {
		return fsm.Result{}, errNotLeader
	}
	ticket, err := p.admit(ctx, data)
	if err != nil {
		return fsm.Result{}, err
	}
	defer ticket.Release()
	ctx, cancel := context.WithTimeout(ctx, p.leader.timeouts.request())
	defer cancel()
	res, err := p.checkAndCommit(ctx, data, ticket)
	if err == nil && res.Err != "" {
		err = errors.New(res.Err)
	}
	return res, err
}

// admit checks that all members can decode the entry, then waits briefly until the entry fits into
// the limit on in-flight bytes.
func (p *proposer) admit(ctx context.Context, data []byte) (*flow.Ticket, error) {
	if err := p.levels.check(data); err != nil {
		return nil, err
	}
	if urgent.FromContext(ctx) {
		return p.urgentInflight.Admit(ctx, len(data))
	}
	return p.inflight.Admit(ctx, len(data))
}

// forward sends the entry to the leader.
func (p *proposer) forward(ctx, leaderCtx context.Context, data []byte) (res fsm.Result, err error) {
	p.metrics.forwarding.Inc()
	defer p.metrics.forwarding.Dec()
	p.progress.forwards.begin()
	b, err := p.callLeader(ctx, leaderCtx, data)
	p.progress.forwards.end(err == nil || isPermanent(err)) // A rejection shows that the leader works.
	if err != nil {
		return res, err
	}
	if err := res.UnmarshalBinary(b); err != nil {
		return res, fmt.Errorf("decode the leader's response: %w", err)
	}
	return res, nil
}

// callLeader sends the entry with the RPC that fits ctx, and returns the response.
func (p *proposer) callLeader(ctx, leaderCtx context.Context, data []byte) ([]byte, error) {
	if d := deferral.Of(ctx); d > 0 {
		body := append(binary.BigEndian.AppendUint64(nil, uint64(d)), data...)
		b, err := p.leader.call(ctx, leaderCtx, 0, callProposeDeferred, body)
		if !errors.Is(err, wire.ErrNoHandler) { // Otherwise the leader runs an older release.
			return b, err
		}
	}
	return p.leader.call(ctx, leaderCtx, 0, callPropose, data)
}

// handleProposeDeferred serves callProposeDeferred.
func (p *proposer) handleProposeDeferred(ctx context.Context, body []byte) ([]byte, error) {
	if len(body) < deferralBytes {
		return nil, fmt.Errorf("%w: the request has only %d bytes", ErrBadEntry, len(body))
	}
	return p.handlePropose(deferral.With(ctx, time.Duration(binary.BigEndian.Uint64(body))), body[deferralBytes:])
}

// handlePropose serves an entry that another node has forwarded.
func (p *proposer) handlePropose(ctx context.Context, data []byte) ([]byte, error) {
	if err := p.leader.checkLeader(); err != nil {
		return nil, err
	}
	ticket, err := p.admit(ctx, data)
	if err != nil {
		return nil, err
	}
	defer ticket.Release()
	res, err := p.checkAndCommit(ctx, data, ticket)
	if err != nil {
		return nil, err
	}
	return res.MarshalBinary()
}

// checkAndCommit validates an entry on the leader and commits it. An entry that would make the FSM
// fail is rejected regardless of its origin: once in the log, it would stop every node, and do so
// again after every restart.
func (p *proposer) checkAndCommit(ctx context.Context, data []byte, t *flow.Ticket) (fsm.Result, error) {
	if err := p.checkDiskSpace(data); err != nil {
		return fsm.Result{}, err
	}
	if err := p.backpressure.admit(ctx, data); err != nil {
		return fsm.Result{}, err
	}
	if err := p.fsm.Check(data); err != nil {
		return fsm.Result{}, fmt.Errorf("%w: %w", ErrBadEntry, err)
	}
	for _, check := range p.checks {
		if err := check(ctx, data); err != nil {
			return fsm.Result{}, err
		}
	}
	return p.commit(ctx, data, t)
}

// checkDiskSpace returns an error if the leader or a majority of the nodes lacks the disk space for
// the entry.
func (p *proposer) checkDiskSpace(data []byte) error {
	err := p.space().CheckProposal(data)
	if errors.Is(err, reserve.ErrHandingOver) {
		return fmt.Errorf("%w: %w", errNotLeader, err)
	}
	return err
}
