// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// Sleep waits until d has passed or ctx is done.
func Sleep(ctx context.Context, d time.Duration) {
	timeutil.Sleep(ctx, d)
}

// WithTerm returns a context for which TermOf returns term. Use it to serve a request from the
// leader of that term.
func WithTerm(ctx context.Context, term uint64) context.Context {
	return raftnode.WithTerm(ctx, term)
}

// TermOf returns the Raft term of a context from WhileLeading or WithTerm, and 0 for any other
// context. Writes use it as their fencing term, which keeps a deposed leader's write from taking
// effect under its successor.
func TermOf(ctx context.Context) uint64 {
	return raftnode.TermOf(ctx)
}

// FailFast returns a context whose requests do not wait for a leader once Node.Leaderless returns
// an error. It is for the requests of clients, which can turn to another node. Scrapes and rules
// cannot, so they wait.
func FailFast(ctx context.Context) context.Context {
	return raftnode.FailFast(ctx)
}
