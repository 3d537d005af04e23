// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
)

// A full refusalLog evicts the oldest entries first. Consecutive positions count as a single run.
func TestLogIsBounded(t *testing.T) {
	var l refusalLog
	every, second := make([]uint32, maxRefusals/4), make([]uint32, maxRefusals/4)
	for i := range second {
		every[i], second[i] = uint32(i), uint32(2*i)
	}
	for i := range uint64(10) {
		l.Add(i+1, false, nil, second)
		l.Add(i+1, false, nil, second) // A replay must not count twice.
	}
	require.LessOrEqual(t, l.size(), maxRefusals)
	v, known := l.Of(1)
	require.False(t, known)
	require.Empty(t, v.Refused)
	v, known = l.Of(10)
	require.True(t, known)
	require.Len(t, v.Refused, len(second))
	require.Equal(t, 4*len(second), l.size())
	l.Add(11, false, nil, every)
	v, _ = l.Of(11)
	require.Equal(t, []RefusalRun{{0, uint32(len(every))}}, v.Refused)
}

// The standby of an HA pair adds one run with each of its entries.
func TestMemoryOfManyEntries(t *testing.T) {
	heap := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	const last = maxRefusals * 3 / 2
	var l refusalLog
	before := heap()
	for i := range uint64(last) {
		l.Add(i+1, false, nil, []uint32{0, 1})
	}
	require.Less(t, heap()-before, 24<<20)
	l.Release(last - 1)
	require.Less(t, heap()-before, 1<<20)
	v, known := l.Of(last)
	require.True(t, known)
	require.Equal(t, Refusals{Refused: []RefusalRun{{0, 2}}}, v)
}
