// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/test/testkit/fakeheap"
)

// Only one of several large requests may keep growing, so that it can finish. Small requests are
// admitted alongside it.
func TestOneLargeRequestCanFinish(t *testing.T) {
	r := newMemoryLimiter(nil, 1000)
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

// A request is too large only if it would not fit even after the node's other work has finished.
func TestLimitFollowsPolicy(t *testing.T) {
	policy := memory.NewWithHeap(fakeheap.Empty(200 << 20))
	h := &Handler{limiter: newMemoryLimiter(policy, math.MaxInt64)}
	series, queries := policy.Allowance(memory.Series), int64(30<<20)
	policy.Track(memory.Series, func() int64 { return series })
	policy.Track(memory.Queries, func() int64 { return queries })

	var small, large request
	require.NoError(t, h.reserve(&small, 1<<18))
	require.ErrorIs(t, h.reserve(&large, 30<<20), ErrBusy)
	require.ErrorIs(t, h.reserve(&large, 60<<20), ErrTooLarge)
	queries = 0
	require.NoError(t, h.reserve(&large, 30<<20))
	require.EqualValues(t, 30<<20+1<<18, policy.Used(memory.Requests))
}
