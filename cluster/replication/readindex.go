// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package replication

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
)

// readIndexer implements Raft's read index protocol, on the leader and on followers.
type readIndexer struct {
	id         string // The ID of this node.
	timeouts   raftnode.Timeouts
	raft       *raftnode.Raft
	leader     *raftnode.LeaderClient
	calls      *transport.RPC
	fsm        *fsm.FSM
	recovery   *rejoin.State
	divergence divergenceCheck
	metrics    *metrics

	leaderRounds   *flow.Batcher // Batches the calls of leaderRound.
	followerRounds *flow.Batcher // Batches the calls of followerRound.
}

func newReadIndexer(c Config, m *metrics) *readIndexer {
	r := &readIndexer{
		id: c.ID, timeouts: c.Timeouts, raft: c.Raft, leader: c.Leader, calls: c.Network.Calls(), fsm: c.FSM, recovery: c.Recovery,
		divergence: divergenceCheck{fsm: c.FSM, dir: c.Dir}, metrics: m,
	}
	r.leaderRounds = flow.NewBatcher(c.Life.Context(), r.leaderRound)
	r.followerRounds = flow.NewBatcher(c.Life.Context(), r.followerRound)
	return r
}

// readIndexOnce joins the next round and returns its read index. It does not retry.
func (r *readIndexer) readIndexOnce(ctx context.Context) (uint64, error) {
	if r.raft.IsLeader() {
		return r.leaderIndex(ctx)
	}
	return r.followerRounds.Do(ctx)
}

// leaderIndex joins the next round on the leader. The only voter runs a round of its own, because
// it waits for nobody, and handing over to another goroutine would cost more than a small query.
func (r *readIndexer) leaderIndex(ctx context.Context) (uint64, error) {
	if len(r.raft.OtherVoters()) == 0 {
		return r.countRound(r.confirmedIndex(ctx))
	}
	return r.leaderRounds.Do(ctx)
}

// followerRound requests a read index from the leader.
func (r *readIndexer) followerRound(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, r.timeouts.Request())
	defer cancel()
	term, _ := r.recovery.Term(r.raft.Term()) // A node that has lost its term sends 0, which confirms nothing.
	request := readIndexRequest{position: r.divergence.position(), term: term, follower: r.id}
	b, err := r.leader.Call(ctx, r.leader.Context(), 0, protocol.ReadIndexCall, request.encode())
	switch {
	case err != nil:
		return 0, err
	case len(b) == len(divergedPrefix)+8:
		return 0, r.divergence.discardAfter(binary.BigEndian.Uint64(b[len(divergedPrefix):]))
	case len(b) == 16:
		index, leaderTerm := binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])
		r.raft.Transport().LearnCommit(leaderTerm, index)
		return index, nil
	}
	return 0, fmt.Errorf("response has %d bytes, expected 16", len(b))
}

// decodeUint64 decodes the 8-byte response of an RPC, or passes on the RPC's error.
func decodeUint64(b []byte, err error) (uint64, error) {
	if err == nil && len(b) != 8 {
		err = fmt.Errorf("response has %d bytes, expected 8", len(b))
	}
	if err != nil {
		return 0, err
	}
	return binary.BigEndian.Uint64(b), nil
}

// handleReadIndex serves followerRound. The response is the index, followed by the leader's term.
func (r *readIndexer) handleReadIndex(ctx context.Context, body []byte) ([]byte, error) {
	if err := r.leader.CheckLeader(); err != nil {
		return nil, err
	}
	request, err := decodeReadIndexRequest(body)
	if err != nil {
		return nil, err
	}
	term := r.raft.Term()
	var index uint64
	if request.completesQuorum(r.id, term, r.raft.Voters()) {
		index, err = r.countRound(r.commitIndex(term))
	} else {
		index, err = r.leaderRounds.Do(ctx)
	}
	if err != nil {
		return nil, err
	}
	if r.raft.Term() != term { // The index may be that of a later term.
		return nil, raftnode.ErrNotLeader
	}
	r.raft.Transport().Hurry(index)
	ok, commonIndex := r.divergence.matches(request.position)
	if !ok {
		return binary.BigEndian.AppendUint64([]byte(divergedPrefix), commonIndex), nil
	}
	response := binary.BigEndian.AppendUint64(nil, index)
	return binary.BigEndian.AppendUint64(response, term), nil
}

// leaderRound runs one round on the leader:
//
//  1. Check that an entry of the current term has been applied (see raftnode.Leadership).
//     The commit index then covers every entry that earlier leaders acknowledged.
//  2. Read the commit index.
//  3. Ask the voters for their terms. If a quorum, including this node, is still in this term, no
//     newer leader was elected before the request: that leader's quorum would share a voter with
//     this one, and a voter adopts the new term before it votes.
//
// Step 3 does not use Raft's VerifyLeader, for three reasons. It counts non-voters, so a leader
// that is partitioned from the voters but reaches a non-voter is confirmed. It counts responses to
// heartbeats that were sent before the call, so a leader that resumes after a pause (SIGSTOP, a
// suspended VM) with such a response in its socket buffer serves a stale read. And it waits for
// Raft's main loop, and thus for the disk.
func (r *readIndexer) leaderRound(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, r.timeouts.Request())
	defer cancel()
	// A round of an earlier term must not delay the first round of the next one.
	defer context.AfterFunc(r.leader.Context(), cancel)()
	return r.countRound(r.confirmedIndex(ctx))
}

// countRound counts a round by its result, and passes the result on.
func (r *readIndexer) countRound(index uint64, err error) (uint64, error) {
	result := "ok"
	if err != nil {
		result = "error"
	}
	r.metrics.readIndexRounds.WithLabelValues(result).Inc()
	return index, err
}

// commitIndex runs steps 1 and 2 of leaderRound. The caller must check afterward that term is still
// the current one.
func (r *readIndexer) commitIndex(term uint64) (uint64, error) {
	if !r.raft.IsLeader() || r.raft.IsTransferring() {
		return 0, raftnode.ErrNotLeader
	}
	_, appliedTerm := r.fsm.Applied()
	if appliedTerm != term {
		return 0, fmt.Errorf("%w: no entry of term %d has been applied yet", raftnode.ErrNotLeader, term)
	}
	return r.raft.CommitIndex(), nil
}

func (r *readIndexer) confirmedIndex(ctx context.Context) (uint64, error) {
	term := r.raft.Term()
	index, err := r.commitIndex(term)
	if err != nil {
		return 0, err
	}
	if err := r.confirmTerm(ctx, term); err != nil {
		return 0, fmt.Errorf("leadership not confirmed: %w", err)
	}
	if r.raft.Term() != term || !r.raft.IsLeader() {
		return 0, raftnode.ErrNotLeader
	}
	return index, nil
}

// confirmTerm asks all other voters concurrently and returns nil as soon as a quorum is in term.
func (r *readIndexer) confirmTerm(ctx context.Context, term uint64) error {
	voters := r.raft.Voters()
	need := peers.Majority(len(voters))
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // Abandon the requests that are no longer needed.
	results := make(chan error, len(voters))
	for _, id := range voters {
		if id == r.id {
			results <- nil
			continue
		}
		go func() { results <- r.checkVoterTerm(ctx, id, term) }()
	}
	var errs []error
	for range voters {
		err := <-results // Every request returns when ctx is done.
		if err != nil {
			errs = append(errs, err)
		} else {
			need--
		}
		if need == 0 {
			return nil
		}
		if len(errs) > len(voters)-peers.Majority(len(voters)) {
			break
		}
	}
	return errors.Join(errs...)
}

func (r *readIndexer) checkVoterTerm(ctx context.Context, id string, term uint64) error {
	t, err := decodeUint64(protocol.TermCall.Do(ctx, r.calls, id, nil))
	if err == nil && t != term {
		err = fmt.Errorf("%w: %s is in term %d, not %d", raftnode.ErrNotLeader, id, t, term)
	}
	return err
}

// handleTerm serves checkVoterTerm.
func (r *readIndexer) handleTerm(context.Context, []byte) ([]byte, error) {
	term, err := r.recovery.Term(r.raft.Term())
	return binary.BigEndian.AppendUint64(nil, term), err
}
