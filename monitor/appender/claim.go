// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package appender

import (
	"context"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

type claimKey struct{}

// WithClaim returns a context whose appenders commit c in the same log entry as their samples. Use
// Appendable.Put to write to the key-value store without samples.
func WithClaim(ctx context.Context, c entry.WriteOptions) context.Context {
	return context.WithValue(ctx, claimKey{}, c)
}

// ClaimOf returns the claim that WithClaim attached to ctx, or the zero value if there is none.
func ClaimOf(ctx context.Context) entry.WriteOptions {
	c, _ := ctx.Value(claimKey{}).(entry.WriteOptions)
	return c
}
