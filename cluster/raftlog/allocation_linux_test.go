// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
)

// A release frees the unused part of the segment, keeps its data, and leaves space ahead of the log.
func TestReleasePreallocated(t *testing.T) {
	const size = 16 << 20
	var s Stores
	f, err := walFiles(nil, &s.tail).Create(t.TempDir(), "segment", size)
	require.NoError(t, err)
	defer f.Close()
	if !s.tail.inPlace {
		t.Skip("the file system may not support preallocation")
	}
	data := bytes.Repeat([]byte{1}, 3<<20)
	for _, at := range []int64{0, 3 << 20} {
		_, err = f.WriteAt(data, at)
		require.NoError(t, err)
		require.NoError(t, s.ReleasePreallocated())
		_, allocated, _ := inspectAllocation(s.tail.file)
		require.InDelta(t, at+int64(len(data))+2*aheadBytes, allocated, 64<<10)
		require.EqualValues(t, 2*aheadBytes, s.Preallocated())
	}
	got := make([]byte, size)
	_, err = f.ReadAt(got, 0)
	require.NoError(t, err)
	require.Equal(t, 2*len(data), bytes.Count(got, data[:1]))
}
