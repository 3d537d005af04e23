// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memory

import (
	"cmp"
	"runtime/debug"
	"runtime/metrics"
	"sync/atomic"
)

// assumedLimit is the argument of AssumeLimit.
var assumedLimit atomic.Int64

// Limit returns GOMEMLIMIT in bytes. With --auto-gomemlimit, that is derived from the container's
// memory limit. Without GOMEMLIMIT, Limit returns the assumed limit, or else Unlimited.
func Limit() int64 {
	limit := debug.SetMemoryLimit(-1)
	if limit != Unlimited {
		return limit
	}
	return cmp.Or(assumedLimit.Load(), Unlimited)
}

// AssumeLimit sets the limit that applies while the Go runtime has none. 0 removes it. It does not
// affect the garbage collector, so the caller must leave room for garbage.
func AssumeLimit(bytes int64) { assumedLimit.Store(bytes) }

// Live returns the live heap size found by the last garbage collection, and the number of
// collections so far. It takes a few microseconds.
func Live() (bytes int64, collections uint64) {
	s := [...]metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/cycles/total:gc-cycles"}}
	metrics.Read(s[:])
	return int64(s[0].Value.Uint64()), s[1].Value.Uint64()
}
