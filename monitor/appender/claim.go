// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package appender

import (
	"context"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

type claimKey struct{}

// WithClaim returns a context whose appenders commit c in the same log entry as their samples. Use
// Appendable.Put to write to the key-value store without samples.
//
// c.Values is not copied, so the caller may change its elements until Commit.
func WithClaim(ctx context.Context, c entry.WriteOptions) context.Context {
	return context.WithValue(ctx, claimKey{}, c)
}

type partialKey struct{}

// WithPartialScrape returns a context for a scrape that may omit series which its target still has.
// If partial returns true at the end of the scrape, missing series are not marked as stale.
func WithPartialScrape(ctx context.Context, partial func() bool) context.Context {
	return context.WithValue(ctx, partialKey{}, partial)
}

// IsPartialScrape reports whether the scrape of ctx omits series. See WithPartialScrape.
func IsPartialScrape(ctx context.Context) bool {
	partial, ok := ctx.Value(partialKey{}).(func() bool)
	return ok && partial()
}

type untrackedKey struct{}

// WithUntracked returns a context for a scrape whose Commit passes *series to fsm.Batch.Untrack.
func WithUntracked(ctx context.Context, series *[]labels.Labels) context.Context {
	return context.WithValue(ctx, untrackedKey{}, series)
}

// ClaimOf returns the claim that WithClaim attached to ctx, or the zero value if there is none.
func ClaimOf(ctx context.Context) entry.WriteOptions {
	c, _ := ctx.Value(claimKey{}).(entry.WriteOptions)
	return c
}
