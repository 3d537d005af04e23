// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
)

// holdTime is how long a leader's request is delayed while a recovering node learns the lowest term
// that it may accept.
const holdTime = 500 * time.Millisecond

var (
	errRecovering = errors.New("this node is recovering its Raft state and cannot participate yet")
	errDiskFull   = errors.New("this node's disk is full and it cannot accept log entries")
	errLogFull    = errors.New("this node must apply and truncate its log before it accepts more entries")
)

// filter sits between the transport and Raft. It intercepts RPCs from outside the cluster (see
// TransportView), and RPCs that a recovering node or a node with a full disk must not act on.
type filter struct {
	recovery    *rejoin.State
	space       func() disk.Reserve
	view        TransportView
	commitLimit func() uint64 // See TransportConfig.CommitLimit.
	commits     *commitRelay
	diskFull    atomic.Bool // Whether the leader's latest entries or snapshot did not fit on the disk.
	in          <-chan raft.RPC
	out         chan raft.RPC
	stop        chan struct{}
	once        sync.Once
	wg          sync.WaitGroup
}

func newFilter(in <-chan raft.RPC, r *rejoin.State, space func() disk.Reserve, commitLimit func() uint64, v TransportView) *filter {
	return &filter{
		recovery: r, space: space, commitLimit: commitLimit, view: v, commits: newCommitRelay(),
		in: in, out: make(chan raft.RPC), stop: make(chan struct{}),
	}
}

func (f *filter) run() {
	for {
		select {
		case <-f.stop:
			return
		case rpc := <-f.in:
			f.handle(rpc)
		case <-f.commits.due:
			request := f.commits.request()
			if request != nil {
				f.handle(raft.RPC{Command: request, RespChan: make(chan raft.RPCResponse, 1)})
			}
		}
	}
}

// handle forwards rpc to Raft or responds to it directly. A sender waits for the response before it
// reuses the connection, so the number of goroutines started here is bounded by the number of
// connections.
func (f *filter) handle(rpc raft.RPC) {
	resp, err, hold := f.decide(rpc)
	switch {
	case hold:
		f.wg.Go(func() {
			select {
			case <-f.stop:
			case <-f.recovery.MinTermKnown():
			case <-time.After(holdTime):
			}
			resp, err, hold := f.decide(rpc)
			f.conclude(rpc, resp, err, hold)
		})
	case lacksSpace(rpc, err):
		f.wg.Go(func() { f.awaitSpace(rpc, err) })
	case resp != nil || err != nil:
		if rpc.Reader == nil {
			f.reject(rpc, resp, err)
			return
		}
		f.wg.Go(func() { f.reject(rpc, resp, err) })
	default:
		f.forward(rpc)
	}
}

// conclude acts on the results of decide for a request that has already been delayed.
func (f *filter) conclude(rpc raft.RPC, resp any, err error, hold bool) {
	switch {
	case hold:
		f.reject(rpc, nil, errRecovering)
	case resp != nil || err != nil:
		f.reject(rpc, resp, err)
	default:
		f.forward(rpc)
	}
}

func (f *filter) forward(rpc raft.RPC) {
	if c, ok := rpc.Command.(*raft.AppendEntriesRequest); ok {
		f.commits.observe(c)
		if c.LeaderCommitIndex > 0 {
			c.LeaderCommitIndex = min(c.LeaderCommitIndex, f.commitLimit())
		}
	}
	select {
	case f.out <- rpc:
	case <-f.stop:
	}
}

// reject responds to rpc without involving Raft. It first drains any snapshot data that follows the
// request, which would otherwise be parsed as the next request. Closing the transport interrupts
// the read.
func (f *filter) reject(rpc raft.RPC, resp any, err error) {
	if rpc.Reader != nil {
		_, _ = io.Copy(io.Discard, rpc.Reader) // The transport detects broken connections.
	}
	rpc.Respond(resp, err)
}

// decide returns the response or error with which to reject rpc, or hold if the decision must be
// delayed. If all results are zero, rpc should be forwarded to Raft.
func (f *filter) decide(rpc raft.RPC) (resp any, err error, hold bool) {
	if err := f.view.check(rpc.Command); err != nil {
		return nil, err, false
	}
	switch c := rpc.Command.(type) {
	case *raft.RequestVoteRequest:
		if !f.recovery.MayVote(string(c.ID), c.Term) {
			return &raft.RequestVoteResponse{RPCHeader: header(), Term: f.view.Term()}, nil, false
		}
	case *raft.RequestPreVoteRequest:
		if !f.recovery.MayVote(string(c.ID), c.Term) {
			return &raft.RequestPreVoteResponse{RPCHeader: header(), Term: f.view.Term()}, nil, false
		}
	case *raft.TimeoutNowRequest:
		if !f.recovery.MayCampaign() {
			return nil, errRecovering, false
		}
	case *raft.AppendEntriesRequest:
		ok, wait, stale := f.recovery.MayFollow(string(c.ID), c.Term)
		switch {
		case wait:
			return nil, nil, true
		case !ok:
			return &raft.AppendEntriesResponse{RPCHeader: header(), Term: stale}, nil, false
		case len(c.Entries) > 0:
			return nil, f.checkSpace(c), false
		}
	case *raft.InstallSnapshotRequest:
		ok, wait, stale := f.recovery.MayFollow(string(c.ID), c.Term)
		switch {
		case wait:
			return nil, errRecovering, false
		case !ok:
			return &raft.InstallSnapshotResponse{RPCHeader: header(), Term: stale}, nil, false
		}
		// Unless the disk is full, the snapshot fetcher decides whether the snapshot fits, because
		// files that are already on this node need no space.
		return nil, f.recordSpace(!f.space().Exhausted()), false
	}
	return nil, nil, false
}

// header returns the RPC header for the filter's responses.
func header() raft.RPCHeader { return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax} }

// close stops the filter and waits for its goroutines. The transport must be closed first, because
// reject may be blocked reading from it.
func (f *filter) close() {
	f.once.Do(func() { close(f.stop) })
	f.wg.Wait()
}
