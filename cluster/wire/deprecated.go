// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
)

// Keys is the former name of [KeyFileCredentials].
//
// Deprecated: Use KeyFileCredentials.
func Keys(file, id string) (*Credentials, error) { return KeyFileCredentials(file, id) }

// Public is the former name of [InsecureCredentials].
//
// Deprecated: Use InsecureCredentials.
func Public(id string) (*Credentials, error) { return InsecureCredentials(id) }

// LaterPoll is the former name of [LongPollTimeout].
//
// Deprecated: Use LongPollTimeout.
const LaterPoll = LongPollTimeout

// Later is the former name of [Pending].
//
// Deprecated: Use Pending.
type Later[T any] = Pending[T]

// AskUntil is the former name of [LongPoll].
//
// Deprecated: Use LongPoll.
func AskUntil[A any](ctx context.Context, c *RPC, alive func(id string) bool, id, name string, request any) (result A, err error) {
	return LongPoll[A](ctx, c, alive, id, name, request)
}

// HandleLater is the former name of [HandleLongPoll].
//
// Deprecated: Use HandleLongPoll.
func HandleLater[Q, A any](c *RPC, name string, h func(context.Context, Q) (A, error)) {
	HandleLongPoll(c, name, h)
}

// Members is the former name of [MemberlistTransport].
//
// Deprecated: Use MemberlistTransport.
type Members = MemberlistTransport

// NewMembers is the former name of [NewMemberlistTransport].
//
// Deprecated: Use NewMemberlistTransport.
func NewMembers(d *Transport) *MemberlistTransport { return NewMemberlistTransport(d) }

// Calls is the former name of [RPC].
//
// Deprecated: Use RPC.
type Calls = RPC

// NewCalls is the former name of [NewRPC].
//
// Deprecated: Use NewRPC.
func NewCalls(d *Transport, self Identity, sentinels map[string]error) *RPC {
	return NewRPC(d, self, sentinels)
}

// Ask is the former name of [CallJSON].
//
// Deprecated: Use CallJSON.
func Ask[A any](ctx context.Context, c *RPC, node, name string, request any) (result A, err error) {
	return CallJSON[A](ctx, c, node, name, request)
}

// AskAt is the former name of [CallJSONAt].
//
// Deprecated: Use CallJSONAt.
func AskAt[A any](ctx context.Context, c *RPC, node, address, name string, request any) (result A, err error) {
	return CallJSONAt[A](ctx, c, node, address, name, request)
}

// Files is the former name of [TLSFileCredentials].
//
// Deprecated: Use TLSFileCredentials.
func Files(file string) (*Credentials, error) { return TLSFileCredentials(file) }

// Door is the former name of [Transport].
//
// Deprecated: Use Transport.
type Door = Transport
