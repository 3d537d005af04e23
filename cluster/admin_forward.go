// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"encoding/json"
	"time"

	"github.com/deucaliondb/deucalion/cluster/wire"
)

// adminGrace is how long a node waits for the response to an adminRequest after the leader has
// changed. The request itself may have caused the change.
const adminGrace = time.Second

// adminRequest is an operator's request that only the leader can carry out.
type adminRequest struct {
	Target    string `json:"id"` // The node to act on, if any.
	Requester string `json:"by"` // The node that received the request from the operator.

	// Permanent marks a removal that an operator has asked for, unlike one that lets a pod stop. Older
	// releases do not tell the two apart, and never set it.
	Permanent bool `json:"permanent,omitempty"`
	Force     bool `json:"force,omitempty"` // See cluster.Node.ForceRemovePeer.
}

// adminHandler carries out an adminRequest on the leader.
type adminHandler[R any] func(context.Context, adminRequest) (R, error)

// runOnLeader calls handler directly if this node is the leader, and otherwise forwards the request
// as the named RPC. The same handler must be registered under that name with handleAdminRequest.
// Transient errors are retried; see retry.
func runOnLeader[R any](
	ctx context.Context, c *leaderClient, name string, req adminRequest, handler adminHandler[R],
) (result R, attempts int, err error) {
	req.Requester = c.id
	return retry(ctx, c, func(ctx, leaderCtx context.Context) (resp R, err error) {
		if c.raft.isLeader() {
			return handler(ctx, req)
		}
		body, err := json.Marshal(req)
		if err != nil {
			return resp, err
		}
		b, err := c.call(ctx, leaderCtx, adminGrace, name, body)
		if err != nil {
			return resp, err
		}
		err = json.Unmarshal(b, &resp)
		return resp, err
	})
}

// handleAdminRequest registers handler for the requests that runOnLeader forwards.
func handleAdminRequest[R any](c *leaderClient, name string, handler adminHandler[R]) {
	wire.HandleJSON(c.calls, name, func(ctx context.Context, req adminRequest) (resp R, err error) {
		if err := c.checkLeader(); err != nil {
			return resp, err
		}
		return handler(ctx, req)
	})
}
