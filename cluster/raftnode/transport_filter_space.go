// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// maxSpaceWait is how long a request waits for the log to shrink. It is well below Timeout. An
	// immediate rejection would make the leader back off for longer than the log needs.
	maxSpaceWait      = 3 * time.Second
	spacePollInterval = 20 * time.Millisecond
)

// checkSpace returns an error if the entries of a request may not be stored now.
func (f *filter) checkSpace(r *raft.AppendEntriesRequest) error {
	space := f.space()
	if err := f.recordSpace(space.Follows(r)); err != nil {
		return err
	}
	if space.Postpones(r) {
		return errLogFull
	}
	return nil
}

// recordSpace records whether the leader's request fits on the disk, and returns an error if not.
func (f *filter) recordSpace(fits bool) error {
	f.diskFull.Store(!fits)
	if !fits {
		return errDiskFull
	}
	return nil
}

// lacksSpace reports whether err is the result of checkSpace for rpc.
func lacksSpace(rpc raft.RPC, err error) bool {
	_, hasEntries := rpc.Command.(*raft.AppendEntriesRequest)
	return hasEntries && (errors.Is(err, errDiskFull) || errors.Is(err, errLogFull))
}

// awaitSpace handles a request whose entries checkSpace has rejected with err.
//
// Raft still gets the request without its entries, for two reasons. This node can only shrink its log
// once it has learned which entries are committed, and it learns of at most one batch per request. A
// new leader also has to learn where this log ends, or it never offers a snapshot.
func (f *filter) awaitSpace(rpc raft.RPC, err error) {
	var resp any
	var hold bool
	for deadline := time.Now().Add(maxSpaceWait); lacksSpace(rpc, err); resp, err, hold = f.decide(rpc) {
		rejection := f.forwardWithoutEntries(rpc.Command.(*raft.AppendEntriesRequest))
		if rejection != nil {
			rpc.Respond(rejection.Response, rejection.Error)
			return
		}
		mayFitSoon := errors.Is(err, errLogFull) || f.space().LogFull
		if !mayFitSoon || time.Now().After(deadline) {
			break
		}
		time.Sleep(spacePollInterval)
	}
	f.conclude(rpc, resp, err, hold)
}

// forwardWithoutEntries returns Raft's response unless this log matches the leader's up to the entries.
func (f *filter) forwardWithoutEntries(r *raft.AppendEntriesRequest) (rejection *raft.RPCResponse) {
	if r.PrevLogEntry == 0 {
		return nil
	}
	empty := *r
	empty.Entries = nil
	// Raft would otherwise commit the local entries after PrevLogEntry, which may be of another leader.
	empty.LeaderCommitIndex = min(r.LeaderCommitIndex, r.PrevLogEntry)
	responses := make(chan raft.RPCResponse, 1)
	f.forward(raft.RPC{Command: &empty, RespChan: responses})
	select {
	case <-f.stop:
		return &raft.RPCResponse{Error: raft.ErrTransportShutdown}
	case response := <-responses:
		result, ok := response.Response.(*raft.AppendEntriesResponse)
		if ok && result.Success {
			return nil
		}
		return &response
	}
}
