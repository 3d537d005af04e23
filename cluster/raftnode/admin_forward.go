// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
)

// adminGrace is how long a node waits for the response to a protocol.AdminRequest after the leader has
// changed. The request itself may have caused the change.
const adminGrace = time.Second

// adminHandler carries out a protocol.AdminRequest on the leader.
type adminHandler[R any] func(context.Context, protocol.AdminRequest) (R, error)

// RunOnLeader calls handler directly if this node is the leader, and otherwise makes the call to the
// leader, which must serve it with IfLeader and the same handler. Transient errors are retried; see
// Retry.
func RunOnLeader[R any](
	ctx context.Context, c *LeaderClient, call transport.Call[protocol.AdminRequest, R], req protocol.AdminRequest, handler adminHandler[R],
) (result R, attempts int, err error) {
	req.Requester = c.id
	return Retry(ctx, c, func(ctx, leaderCtx context.Context) (R, error) {
		if c.raft.IsLeader() {
			return handler(ctx, req)
		}
		return askLeader(ctx, leaderCtx, c, adminGrace, func(ctx context.Context, leader string) (R, error) {
			return call.Do(ctx, c.calls, leader, req)
		})
	})
}

// IfLeader returns the handler for the requests that RunOnLeader forwards.
func IfLeader[R any](c *LeaderClient, handler adminHandler[R]) func(context.Context, protocol.AdminRequest) (R, error) {
	return func(ctx context.Context, req protocol.AdminRequest) (resp R, err error) {
		if err := c.CheckLeader(); err != nil {
			return resp, err
		}
		return handler(ctx, req)
	}
}
