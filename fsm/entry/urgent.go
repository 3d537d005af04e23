// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

// This file marks the writes that are proposed immediately, instead of waiting to be batched
// with others or behind a backlog. It is for callers that write many log entries sequentially.

import "context"

type key struct{}

// WithUrgency returns a context whose log entries are urgent.
func WithUrgency(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, true) }

// IsUrgent reports whether ctx is derived from WithUrgency.
func IsUrgent(ctx context.Context) bool { return ctx.Value(key{}) != nil }
