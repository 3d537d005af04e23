// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package deferral marks the context of a proposal whose latency does not matter. The leader may
// then hold the entry back briefly, so that it shares one sync with other entries.
package deferral

import (
	"context"
	"time"
)

// Max is the longest time for which an entry is deferred.
const Max = 250 * time.Millisecond

type key struct{}

// With returns a context whose entries may be deferred by d, or by Max if that is shorter.
func With(ctx context.Context, d time.Duration) context.Context {
	return context.WithValue(ctx, key{}, min(d, Max))
}

// Of returns the time by which an entry that is proposed with ctx may be deferred, or 0.
func Of(ctx context.Context) time.Duration {
	d, _ := ctx.Value(key{}).(time.Duration)
	return d
}
