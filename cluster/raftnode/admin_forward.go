// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"context"
	"encoding/json"
	"time"

	"github.com/deucaliondb/deucalion/cluster/transport"
)

// adminGrace is how long a node waits for the response to an AdminRequest after the leader has
// changed. The request itself may have caused the change.
const adminGrace = time.Second

// AdminRequest is an operator's request that only the leader can carry out.
type AdminRequest struct {
	Target    string `json:"id"` // The node to act on, if any.
	Requester string `json:"by"` // The node that received the request from the operator.

	// Permanent marks a removal that an operator has asked for, unlike one that lets a pod stop. Older
	// releases do not tell the two apart, and never set it.
	Permanent bool `json:"permanent,omitempty"`
	Force     bool `json:"force,omitempty"` // See membership.Manager.ForceRemovePeer.
}

// adminHandler carries out an AdminRequest on the leader.
type adminHandler[R any] func(context.Context, AdminRequest) (R, error)

// RunOnLeader calls handler directly if this node is the leader, and otherwise forwards the request
// as the named RPC. The same handler must be registered under that name with HandleAdminRequest.
// Transient errors are retried; see retry.
func RunOnLeader[R any](
	ctx context.Context, c *LeaderClient, name string, req AdminRequest, handler adminHandler[R],
) (result R, attempts int, err error) {
	req.Requester = c.id
	return Retry(ctx, c, func(ctx, leaderCtx context.Context) (resp R, err error) {
		if c.raft.IsLeader() {
			return handler(ctx, req)
		}
		body, err := json.Marshal(req)
		if err != nil {
			return resp, err
		}
		b, err := c.Call(ctx, leaderCtx, adminGrace, name, body)
		if err != nil {
			return resp, err
		}
		err = json.Unmarshal(b, &resp)
		return resp, err
	})
}

// HandleAdminRequest registers handler for the requests that RunOnLeader forwards.
func HandleAdminRequest[R any](c *LeaderClient, name string, handler adminHandler[R]) {
	transport.HandleJSON(c.calls, name, func(ctx context.Context, req AdminRequest) (resp R, err error) {
		if err := c.CheckLeader(); err != nil {
			return resp, err
		}
		return handler(ctx, req)
	})
}
