// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package timeutil

// This file aligns periodic checks to multiples of their interval. Waking an idle process costs
// more CPU than most checks do, and aligned checks share one wakeup.

import (
	"context"
	"time"
)

// Until returns the time until the next multiple of interval on the wall clock. The result is at
// most interval. A step of the clock therefore shortens one wait at worst.
func Until(interval time.Duration) time.Duration {
	now := time.Now()
	return interval - now.Sub(now.Truncate(interval))
}

// Next returns a channel that receives the time once, at the next multiple of interval.
func Next(interval time.Duration) <-chan time.Time { return time.After(Until(interval)) }

// Sleep waits until d has passed or ctx is done, and reports whether ctx is still active. It does
// not align the wait, unless d comes from Until.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}
