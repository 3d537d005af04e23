// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"math"
	"runtime"
	"runtime/debug"
	"testing"

	"github.com/stretchr/testify/require"
)

func newLimiter(maxBytes int64) *memoryLimiter {
	r := &memoryLimiter{maxBytes: maxBytes}
	r.limit.Store(maxBytes)
	return r
}

// Only one of several large requests may keep growing, so that it can finish. Small requests are
// admitted alongside it.
func TestOneLargeRequestCanFinish(t *testing.T) {
	r := newLimiter(1000)
	var first, second, small request
	require.True(t, r.tryReserve(&first, 200))
	require.True(t, r.tryReserve(&second, 200))
	require.True(t, r.tryReserve(&first, 200))
	require.False(t, r.tryReserve(&second, 100))
	r.release(&second, 200)
	require.True(t, r.tryReserve(&small, 20))
	require.False(t, r.tryReserve(&first, 600), "together with the small request, this exceeds the limit")
	r.release(&small, 20)
	require.True(t, r.tryReserve(&first, 600))
	r.release(&first, 1000)
	require.True(t, r.tryReserve(&second, 600))
}

// The limit shrinks as the rest of the heap grows, but never to zero.
func TestLimitFollowsHeapSize(t *testing.T) {
	const limit = 200 << 20
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(limit))
	r := newLimiter(math.MaxInt64)
	runtime.GC()
	r.refresh()
	free := r.limit.Load()
	require.Less(t, free, int64(limit))
	series := make([]byte, 50<<20)
	runtime.GC()
	r.refresh()
	require.InDelta(t, free-50<<20, r.limit.Load(), 5<<20)
	more := make([]byte, 150<<20)
	require.True(t, r.tryCollect())
	require.EqualValues(t, limit/10, r.limit.Load())
	require.False(t, r.tryCollect(), "collections must be rate-limited")
	runtime.KeepAlive(series)
	runtime.KeepAlive(more)
}
