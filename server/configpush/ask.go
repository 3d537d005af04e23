// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package configpush

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const pushPollInterval = 200 * time.Millisecond

// answer is the response of one node.
type answer[T any] struct {
	id    string
	value T
	err   error
}

// askAll calls all members in parallel, and returns their answers sorted by ID. It repeats a call that
// did not reach its node until the node counts as dead, which is then reported as transport.ErrDead.
func askAll[Q, T any](ctx context.Context, c *cluster.Node, call transport.Call[Q, T], request Q) []answer[T] {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	ids := slices.Sorted(slices.Values(c.Roster.Servers()))
	return peers.AskEach(ids, func(id string) answer[T] {
		for ; ; timeutil.Sleep(ctx, pushPollInterval) {
			value, err := ask(ctx, c, id, call, request)
			isFinal := err == nil || errors.Is(err, transport.ErrDead)
			if isFinal || ctx.Err() != nil {
				return answer[T]{id, value, err}
			}
		}
	})
}

// ask calls one node. It fails with transport.ErrDead once the node counts as dead, because a frozen node
// never responds.
func ask[Q, T any](ctx context.Context, c *cluster.Node, id string, call transport.Call[Q, T], request Q) (value T, err error) {
	if !c.Roster.Alive(id) {
		return value, transport.ErrDead
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		for changed := c.Roster.MembersChanged(); c.Roster.Alive(id); changed = c.Roster.MembersChanged() {
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
		}
	}()
	value, err = call.Do(ctx, c.RPC, id, request)
	if err != nil && !c.Roster.Alive(id) {
		err = transport.ErrDead
	}
	return value, err
}
