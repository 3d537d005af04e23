// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package urgent marks the writes that are proposed immediately, instead of waiting to be batched
// with others or behind a backlog. It is for callers that write many log entries sequentially.
package urgent

import "context"

type key struct{}

// WithContext returns a context whose log entries are urgent.
func WithContext(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, true) }

// FromContext reports whether ctx is derived from WithContext.
func FromContext(ctx context.Context) bool { return ctx.Value(key{}) != nil }
