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
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/testkit/plant"
)

const (
	// roundTimeout bounds one read-index round; nothing in it waits for a disk.
	roundTimeout = 2 * time.Second

	callReadIndex = "read-index"
	callTerm      = "term"
)

// reader tells from which index on a state is fresh enough.
type reader struct {
	*core
	rounds *flow.Batcher // the leader's
	asks   *flow.Batcher // a follower's questions to the leader
}

func newReader(c *core) *reader {
	x := &reader{core: c}
	x.rounds = flow.NewBatcher(c.ctx, x.leaderRound)
	x.asks = flow.NewBatcher(c.ctx, x.askLeader)
	return x
}

// ReadIndex returns an index such that a state which has applied it contains every write that was acknowledged before
// ReadIndex was called, anywhere in the cluster. It works on any node; wait with fsm.Wait, then read. Callers share
// rounds. Retries until ctx ends (10 s if it has no deadline); the error then wraps ErrNoLeader.
func (r *reader) ReadIndex(ctx context.Context) (uint64, error) {
	start := time.Now()
	defer func() { r.metrics.readTime.Observe(time.Since(start).Seconds()) }()
	index, _, err := retry(ctx, r.core, func(ctx, _ context.Context) (uint64, error) { return r.readIndexOnce(ctx) })
	return index, err
}

func (r *reader) readIndexOnce(ctx context.Context) (uint64, error) {
	switch {
	case r.IsLeader():
		return r.rounds.Do(ctx)
	case plant.StaleLinearizable:
		index, _ := r.fsm.Applied()
		return index, nil
	}
	return r.asks.Do(ctx)
}

// ConfirmLeader returns nil when this node leads and a majority of the voters has said so after the call. Then this
// node's state holds everything that was acknowledged before the call: the leader acknowledges what it has applied.
// It does not try again; bounded by ctx and by 2 s. The error wraps ErrNoLeader.
func (r *reader) ConfirmLeader(ctx context.Context) error {
	err := r.leads()
	if err == nil {
		_, err = r.rounds.Do(ctx)
	}
	if err != nil {
		return fmt.Errorf("%w here: %w", ErrNoLeader, err)
	}
	return nil
}

// askLeader is a follower's shared question.
func (r *reader) askLeader(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	b, err := r.callLeader(ctx, r.sameLeader(), 0, callReadIndex, r.stateOf())
	if errors.Is(err, ErrTooLarge) && r.fsm.Settings().MinVersion < entry.LevelTerms { // a leader of a former version takes nothing
		b, err = r.callLeader(ctx, r.sameLeader(), 0, callReadIndex, nil)
	}
	if err == nil && len(b) == len(otherLog)+8 {
		return 0, r.refute(binary.BigEndian.Uint64(b[len(otherLog):]))
	}
	return number(b, err)
}

// number is an answer of 8 bytes.
func number(b []byte, err error) (uint64, error) {
	if err == nil && len(b) != 8 {
		err = fmt.Errorf("answer of %d bytes", len(b))
	}
	if err != nil {
		return 0, err
	}
	return binary.BigEndian.Uint64(b), nil
}

// handleReadIndex answers a follower.
func (r *reader) handleReadIndex(ctx context.Context, of []byte) ([]byte, error) {
	if err := r.leads(); err != nil {
		return nil, err
	}
	index, err := r.rounds.Do(ctx)
	r.transport.Hurry(index)
	if err == nil && len(of) > 0 {
		if ok, shared := r.has(of); !ok {
			return binary.BigEndian.AppendUint64([]byte(otherLog), shared), nil
		}
	}
	return binary.BigEndian.AppendUint64(nil, index), err
}

// leaderRound is one round on the leader.
//
//  1. An entry of this term has been applied here (lead.go proposes one on winning), so the commit index covers
//     every entry that earlier leaders acknowledged.
//  2. Take the commit index.
//  3. Ask the voters for their terms. When a majority, this node included, is still in this term, no later leader
//     was elected before the question was asked: its majority would share a voter with ours, and a voter takes
//     the new term before it votes.
//
// Raft's VerifyLeader is not used for step 3. It counts non-voters, so that a leader cut off from both voters with a
// non-voter in reach believes in itself; and it counts answers to heartbeats that were sent before the call, so that
// a leader which was stopped (SIGSTOP, a paused virtual machine) and wakes up with such an answer in its socket
// serves a stale read although others lead. It waits for Raft's main loop, too, and so for the disk.
func (r *reader) leaderRound(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	index, err := r.confirmedIndex(ctx)
	result := "ok"
	if err != nil {
		index, result = 0, "error"
	}
	r.metrics.readRounds.WithLabelValues(result).Inc()
	return index, err
}

func (r *reader) confirmedIndex(ctx context.Context) (uint64, error) {
	term := r.raft.CurrentTerm()
	if !r.IsLeader() || r.transferring.Load() {
		return 0, errNotLeader
	}
	if _, applied := r.fsm.Applied(); applied != term {
		return 0, fmt.Errorf("%w: nothing of term %d applied yet", errNotLeader, term)
	}
	index := r.raft.CommitIndex()
	if plant.UnconfirmedLeader {
		return index, nil
	}
	if err := r.confirmTerm(ctx, term); err != nil {
		return 0, fmt.Errorf("leadership not confirmed: %w", err)
	}
	if r.raft.CurrentTerm() != term || !r.IsLeader() {
		return 0, errNotLeader
	}
	return index, nil
}

// confirmTerm asks all other voters at once and returns when a majority has answered with term.
func (r *reader) confirmTerm(ctx context.Context, term uint64) error {
	ids := r.Voters()
	need := peers.Majority(len(ids))
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // those who are late are not waited for
	answers := make(chan error, len(ids))
	for _, id := range ids {
		if id == r.id {
			answers <- nil
			continue
		}
		go func() { answers <- r.askTerm(ctx, id, term) }()
	}
	var errs []error
	for range ids {
		err := <-answers // ctx bounds each
		if err != nil {
			errs = append(errs, err)
		} else if need--; need == 0 {
			return nil
		}
		if len(errs) > len(ids)-peers.Majority(len(ids)) {
			break
		}
	}
	return errors.Join(errs...)
}

func (r *reader) askTerm(ctx context.Context, id string, term uint64) error {
	t, err := number(r.calls.Call(ctx, id, callTerm, nil))
	if err == nil && t != term {
		err = fmt.Errorf("%w: %s is in term %d, not %d", errNotLeader, id, t, term)
	}
	return err
}

// handleTerm answers a leader's round.
func (r *reader) handleTerm(context.Context, []byte) ([]byte, error) {
	term, err := r.recovery.Term(r.raft.CurrentTerm())
	return binary.BigEndian.AppendUint64(nil, term), err
}
