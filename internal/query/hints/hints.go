// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package hints passes optimization hints to lower layers in a context, where the interfaces in
// between have no parameter for them.
package hints

import "context"

type newestKey struct{}

// WithLatestOnly returns a context for a Select call that needs only the latest sample of each
// series.
func WithLatestOnly(ctx context.Context) context.Context {
	return context.WithValue(ctx, newestKey{}, true)
}

// WithoutLatestOnly undoes WithLatestOnly.
func WithoutLatestOnly(ctx context.Context) context.Context {
	return context.WithValue(ctx, newestKey{}, nil)
}

// LatestOnly reports whether ctx is derived from WithLatestOnly.
func LatestOnly(ctx context.Context) bool { return ctx.Value(newestKey{}) != nil }

type resetHintsKey struct{}

// WithResetHints returns a context for a Select call whose caller detects the counter resets of
// histograms, and does not show their hints.
func WithResetHints(ctx context.Context) context.Context {
	return context.WithValue(ctx, resetHintsKey{}, true)
}

// ResetHints reports whether ctx is derived from WithResetHints.
func ResetHints(ctx context.Context) bool { return ctx.Value(resetHintsKey{}) != nil }

type urgentKey struct{}

// WithUrgent returns a context whose log entries are proposed immediately instead of waiting to be
// batched with others. It is for callers that write many entries sequentially.
func WithUrgent(ctx context.Context) context.Context {
	return context.WithValue(ctx, urgentKey{}, true)
}

// Urgent reports whether ctx is derived from WithUrgent.
func Urgent(ctx context.Context) bool { return ctx.Value(urgentKey{}) != nil }
