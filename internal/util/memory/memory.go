// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memory

import (
	"math"
	"runtime/debug"
	"runtime/metrics"
)

// Limit returns GOMEMLIMIT in bytes, or math.MaxInt64 if there is no limit. With --auto-gomemlimit,
// the limit is derived from the container's memory limit.
func Limit() int64 { return debug.SetMemoryLimit(-1) }

// Share returns the given fraction of Limit, capped at maxBytes.
func Share(fraction float64, maxBytes int64) int64 {
	limit := Limit()
	if limit == math.MaxInt64 {
		return maxBytes
	}
	return min(maxBytes, int64(float64(limit)*fraction))
}

// Live returns the live heap size found by the last garbage collection, and the number of
// collections so far. It takes a few microseconds.
func Live() (bytes int64, collections uint64) {
	s := [...]metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/cycles/total:gc-cycles"}}
	metrics.Read(s[:])
	return int64(s[0].Value.Uint64()), s[1].Value.Uint64()
}
