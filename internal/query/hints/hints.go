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

type cacheableKey struct{}

// WithCacheable returns a context for a range query that may use the result cache, because its
// caller neither modifies the result nor shows statistics.
func WithCacheable(ctx context.Context) context.Context {
	return context.WithValue(ctx, cacheableKey{}, true)
}

// Cacheable reports whether ctx is derived from WithCacheable.
func Cacheable(ctx context.Context) bool { return ctx.Value(cacheableKey{}) != nil }

type noHeldSamplesKey struct{}

// WithoutHeldSamples returns a context for a Select call that must not see the samples which HA
// deduplication has not stored yet.
func WithoutHeldSamples(ctx context.Context) context.Context {
	return context.WithValue(ctx, noHeldSamplesKey{}, true)
}

// NoHeldSamples reports whether ctx is derived from WithoutHeldSamples.
func NoHeldSamples(ctx context.Context) bool { return ctx.Value(noHeldSamplesKey{}) != nil }

type urgentKey struct{}

// WithUrgent returns a context whose log entries are proposed immediately instead of waiting to be
// batched with others. It is for callers that write many entries sequentially.
func WithUrgent(ctx context.Context) context.Context {
	return context.WithValue(ctx, urgentKey{}, true)
}

// Urgent reports whether ctx is derived from WithUrgent.
func Urgent(ctx context.Context) bool { return ctx.Value(urgentKey{}) != nil }
