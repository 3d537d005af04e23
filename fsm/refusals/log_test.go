// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package refusals

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A full Log evicts the oldest entries first. Consecutive positions count as a single run.
func TestLogIsBounded(t *testing.T) {
	var l Log
	every, second := make([]uint32, maxRefusals/4), make([]uint32, maxRefusals/4)
	for i := range second {
		every[i], second[i] = uint32(i), uint32(2*i)
	}
	for i := range uint64(10) {
		l.Add(i+1, false, nil, second)
		l.Add(i+1, false, nil, second) // A replay must not count twice.
	}
	require.LessOrEqual(t, l.size, maxRefusals)
	v, known := l.Of(1)
	require.False(t, known)
	require.Empty(t, v.Refused)
	v, known = l.Of(10)
	require.True(t, known)
	require.Len(t, v.Refused, len(second))
	require.Len(t, l.known, 4)
	l.Add(11, false, nil, every)
	v, _ = l.Of(11)
	require.Equal(t, []Run{{0, uint32(len(every))}}, v.Refused)
}
