// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"context"
	"errors"
	"net"
	"os"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// maxPool is the number of idle connections that are kept for each peer.
	maxPool = 4
	// injectWait is how long a local request waits for Raft's main loop.
	injectWait = 20 * time.Millisecond
)

// Campaign makes the local Raft, which must be a follower, start an election at once and without a
// pre-vote. It returns false if Raft is busy. Raft may then be persisting a vote for another node, so
// the caller must decide again.
func (t Transport) Campaign(ctx context.Context) bool {
	return t.inject(ctx, &raft.TimeoutNowRequest{RPCHeader: header()})
}

// AbandonCampaign turns the local Raft from a candidate of the given term into a follower of the next
// one, unless it is busy.
//
// Workaround: a candidate in hashicorp/raft 1.7.3 ignores TimeoutNow, and only starts over when its
// timer expires. A vote request with a higher term ends the campaign, and is then denied because it
// claims an empty log. Cost: one unused term. Test: TestSplitVoteIsRepeatedAtOnce.
func (t Transport) AbandonCampaign(ctx context.Context, term uint64) {
	t.inject(ctx, &raft.RequestVoteRequest{RPCHeader: header(), Term: term + 1})
}

// inject passes a request to the local Raft without waiting for the response.
func (t Transport) inject(ctx context.Context, command any) bool {
	select {
	case t.filter.out <- raft.RPC{Command: command, RespChan: make(chan raft.RPCResponse, 1)}:
		return true
	case <-ctx.Done():
	case <-time.After(injectWait):
	}
	return false
}

// RequestVote implements raft.Transport. A recovering node does not request votes, because it would
// count its own vote and could become the leader of a two-node cluster.
func (t Transport) RequestVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	if !t.filter.recovery.MayCampaign() {
		*resp = raft.RequestVoteResponse{Term: args.Term}
		return nil
	}
	return skipBrokenConnections(func() error { return t.NetworkTransport.RequestVote(id, target, args, resp) })
}

// RequestPreVote implements raft.WithPreVote, with the same restriction as RequestVote.
func (t Transport) RequestPreVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	if !t.filter.recovery.MayCampaign() {
		*resp = raft.RequestPreVoteResponse{Term: args.Term}
		return nil
	}
	return skipBrokenConnections(func() error { return t.NetworkTransport.RequestPreVote(id, target, args, resp) })
}

// skipBrokenConnections repeats an idempotent RPC until it has run on a new connection. Raft asks
// for a vote only once per election, and a follower's idle connections may lead to a process that
// has since restarted.
func skipBrokenConnections(call func() error) (err error) {
	for range maxPool + 1 {
		err = call()
		op, isNetwork := errors.AsType[*net.OpError](err)
		if err == nil || isNetwork && op.Op == "dial" || errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded) {
			break
		}
	}
	return err
}
