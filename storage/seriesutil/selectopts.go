// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriesutil

// This file passes options to a Select call in its context, because Prometheus's
// storage.SelectHints has no fields for them.

import (
	"context"
)

type latestOnlyKey struct{}

// WithLatestOnly returns a context for a Select call that needs only the latest sample of each
// series.
func WithLatestOnly(ctx context.Context) context.Context {
	return context.WithValue(ctx, latestOnlyKey{}, true)
}

// WithoutLatestOnly undoes WithLatestOnly.
func WithoutLatestOnly(ctx context.Context) context.Context {
	return context.WithValue(ctx, latestOnlyKey{}, nil)
}

// LatestOnly reports whether ctx is derived from WithLatestOnly.
func LatestOnly(ctx context.Context) bool { return ctx.Value(latestOnlyKey{}) != nil }

type labelsOnlyKey struct{}

// WithLabelsOnly returns a context in which even an exact querier omits the samples if the hints
// name the function "series". Remote read does not use it, because it cannot stream such series.
func WithLabelsOnly(ctx context.Context) context.Context {
	return context.WithValue(ctx, labelsOnlyKey{}, true)
}

// LabelsOnly reports whether ctx is derived from WithLabelsOnly.
func LabelsOnly(ctx context.Context) bool { return ctx.Value(labelsOnlyKey{}) != nil }

type resetHintsKey struct{}

// WithResetHints returns a context for a Select call whose caller detects the counter resets of
// histograms, and does not show their hints.
func WithResetHints(ctx context.Context) context.Context {
	return context.WithValue(ctx, resetHintsKey{}, true)
}

// ResetHints reports whether ctx is derived from WithResetHints.
func ResetHints(ctx context.Context) bool { return ctx.Value(resetHintsKey{}) != nil }

type noHeldSamplesKey struct{}

// WithoutHeldSamples returns a context for a Select call that must not see the samples which HA
// deduplication has not stored yet.
func WithoutHeldSamples(ctx context.Context) context.Context {
	return context.WithValue(ctx, noHeldSamplesKey{}, true)
}

// NoHeldSamples reports whether ctx is derived from WithoutHeldSamples.
func NoHeldSamples(ctx context.Context) bool { return ctx.Value(noHeldSamplesKey{}) != nil }

type storedChunksKey struct{}

// WithStoredChunks returns a context for a Select call of a chunk querier whose caller accepts chunks
// that differ between nodes, and is done with them before it closes the querier.
func WithStoredChunks(ctx context.Context) context.Context {
	return context.WithValue(ctx, storedChunksKey{}, true)
}

// StoredChunks reports whether ctx is derived from WithStoredChunks.
func StoredChunks(ctx context.Context) bool { return ctx.Value(storedChunksKey{}) != nil }

type singlePassKey struct{}

// WithSinglePass returns a context for a Select call whose caller is done with each series and its
// labels before it calls Next again, so their memory can be reused. The caller must also accept
// series without samples, and stale markers of any type.
func WithSinglePass(ctx context.Context) context.Context {
	return context.WithValue(ctx, singlePassKey{}, true)
}

// SinglePass reports whether ctx is derived from WithSinglePass.
func SinglePass(ctx context.Context) bool { return ctx.Value(singlePassKey{}) != nil }

type warningsIgnoredKey struct{}

// WithWarningsIgnored returns a context for a Select call whose caller discards warnings, such as a
// rule.
func WithWarningsIgnored(ctx context.Context) context.Context {
	return context.WithValue(ctx, warningsIgnoredKey{}, true)
}

// WarningsIgnored reports whether ctx is derived from WithWarningsIgnored.
func WarningsIgnored(ctx context.Context) bool { return ctx.Value(warningsIgnoredKey{}) != nil }
