// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memory

import (
	"runtime/debug"
	"runtime/metrics"
)

// Limit returns GOMEMLIMIT in bytes. With --auto-gomemlimit, that is derived from the container's
// memory limit. Without GOMEMLIMIT, Limit returns Unlimited.
func Limit() int64 { return debug.SetMemoryLimit(-1) }

// Live returns the live heap size found by the last garbage collection, and the number of
// collections so far. It takes a few microseconds.
func Live() (bytes int64, collections uint64) {
	s := [...]metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/cycles/total:gc-cycles"}}
	metrics.Read(s[:])
	return int64(s[0].Value.Uint64()), s[1].Value.Uint64()
}
