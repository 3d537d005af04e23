// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"context"
	"time"
)

// WithTimeout is like context.WithTimeout, but returns ctx unchanged if it already has a deadline.
func WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, d)
}
