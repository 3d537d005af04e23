// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package memory keeps this process within its memory. A load that needs more than there is would end one node after the other, for it
// moves on to the next.
package memory

import (
	"math"
	"runtime/debug"
	"runtime/metrics"
)

// Limit is how many bytes this process may use: GOMEMLIMIT, which follows the container's limit, see --auto-gomemlimit. math.MaxInt64
// if there is none.
func Limit() int64 { return debug.SetMemoryLimit(-1) }

// Share is a part of Limit, at most most: what is kept in memory by default on a large machine.
func Share(part float64, most int64) int64 {
	limit := Limit()
	if limit == math.MaxInt64 {
		return most
	}
	return min(most, int64(float64(limit)*part))
}

// Live is what the last garbage collection has found in use, and how many there have been. It takes a few microseconds.
func Live() (bytes int64, collections uint64) {
	s := [...]metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/cycles/total:gc-cycles"}}
	metrics.Read(s[:])
	return int64(s[0].Value.Uint64()), s[1].Value.Uint64()
}
