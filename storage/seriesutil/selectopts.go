// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriesutil

// This file passes options to a Select call in its context, because Prometheus's
// storage.SelectHints has no fields for them.

import "context"

// SelectFlags is a set of options for a Select call.
type SelectFlags uint8

const (
	// LatestOnly means that the caller needs only the latest sample of each series.
	LatestOnly SelectFlags = 1 << iota
	// LabelsOnly makes even an exact querier omit the samples if the hints name the function
	// "series". Remote read does not use it, because it cannot stream such series.
	LabelsOnly
	// ResetHints means that the caller detects the counter resets of histograms, and does not show
	// their hints.
	ResetHints
	// NoHeldSamples hides the samples that HA deduplication has not stored yet.
	NoHeldSamples
	// StoredChunks means that the caller of a chunk querier accepts chunks that differ between nodes,
	// and is done with them before it closes the querier.
	StoredChunks
	// SinglePass means that the caller is done with each series and its labels before it calls Next
	// again, so their memory can be reused. The caller must also accept series without samples, and
	// stale markers of any type.
	SinglePass
	// WarningsIgnored means that the caller discards warnings, as a rule does.
	WarningsIgnored
)

// Has reports whether f includes flag.
func (f SelectFlags) Has(flag SelectFlags) bool { return f&flag != 0 }

type flagsKey struct{}

// FlagsOf returns the flags for the Select calls with ctx.
func FlagsOf(ctx context.Context) SelectFlags {
	f, _ := ctx.Value(flagsKey{}).(SelectFlags)
	return f
}

// WithFlags returns a context with f in addition to the flags of ctx.
func WithFlags(ctx context.Context, f SelectFlags) context.Context {
	return replaceFlags(ctx, FlagsOf(ctx)|f)
}

// WithoutFlags returns a context with the flags of ctx except for f.
func WithoutFlags(ctx context.Context, f SelectFlags) context.Context {
	return replaceFlags(ctx, FlagsOf(ctx)&^f)
}

func replaceFlags(ctx context.Context, f SelectFlags) context.Context {
	return context.WithValue(ctx, flagsKey{}, f)
}
