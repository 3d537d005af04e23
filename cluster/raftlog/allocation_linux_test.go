// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"bytes"
	"os"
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

// A segment that ends early must not keep its space beside that of the next one.
func TestEndedSegmentFreesItsSpace(t *testing.T) {
	o := testOptions(t, t.TempDir(), WAL)
	o.SegmentBytes = 16 << 20
	s, err := Open(o)
	require.NoError(t, err)
	defer s.Close()
	fillStores(t, s, 1)
	if !s.tail.inPlace {
		t.Skip("the file system may not support preallocation")
	}
	ended, err := os.Open(s.tail.file.Name())
	require.NoError(t, err)
	defer ended.Close()

	s.EndSegment()
	require.NoError(t, s.Log.StoreLog(newEntry(2)))
	require.NoError(t, s.Log.StoreLog(newEntry(3)))
	_, allocated, _ := inspectAllocation(ended)
	require.InDelta(t, 2*aheadBytes, allocated, 64<<10)
}
