// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/fsm"
)

// leaderClient sends requests to the current leader. On the receiving side, it checks that this
// node may serve such a request.
type leaderClient struct {
	id       string // The ID of this node.
	timeouts timeouts
	raft     *raftHandle
	fsm      *fsm.FSM
	life     *lifecycle
	watch    *leaderWatch
	calls    *wire.RPC

	leaderless func() error // Node.Leaderless.
}

// call sends an RPC to the current leader. Once leaderCtx is canceled, it waits at most grace for
// the response, because the former leader may be frozen for longer than the caller can wait.
func (c *leaderClient) call(ctx, leaderCtx context.Context, grace time.Duration, name string, body []byte) ([]byte, error) {
	leader, ok := c.raft.leader()
	if !ok || leader == c.id { // This node may have been elected since the caller checked.
		return nil, errors.New("no leader is known")
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(leaderCtx, func() {
		Sleep(ctx, grace)
		cancel()
	})()
	return c.calls.Call(ctx, leader, name, body)
}

// checkLeader returns an error unless this node can serve a request that is meant for the leader.
// Such a request is never forwarded a second time, because it would loop between two nodes that
// each believe the other to be the leader.
func (c *leaderClient) checkLeader() error {
	switch {
	case c.life.isStopped():
		return ErrStopped
	case c.fsm.Err() != nil:
		return ErrFSMFailed
	case !c.raft.isLeader():
		return errNotLeader
	}
	return nil
}
