// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/types"
	"github.com/stretchr/testify/require"
)

// A segment has the same contents as with raft-wal's own file system, after writes of any size,
// repeated writes, and a write past the preallocated size.
func TestZeroFillPreservesContents(t *testing.T) {
	synctest.Test(t, testZeroFillPreservesContents) // Time stands still, so the log is busy.
}

func testZeroFillPreservesContents(t *testing.T) {
	const size = 2 << 20
	dir := t.TempDir()
	ours, err := walFiles(nil, &allocation{}).Create(dir, "ours", size)
	require.NoError(t, err)
	theirs, err := fs.New().Create(dir, "theirs", size)
	require.NoError(t, err)
	defer theirs.Close()
	ours.(*segmentFile).lastWrite, ours.(*segmentFile).streak = time.Now(), busyWrites
	rng := rand.New(rand.NewPCG(1, 2))
	for at := 0; at < size; {
		b := bytes.Repeat([]byte{byte(1 + rng.IntN(255))}, 1+rng.IntN(1<<(10+rng.IntN(10))))
		for _, f := range []types.WritableFile{ours, theirs} {
			n, err := f.WriteAt(b, int64(at))
			require.NoError(t, err)
			require.Equal(t, len(b), n)
			require.NoError(t, f.Sync())
		}
		if rng.IntN(5) > 0 {
			at += len(b)
		}
		got, err := os.ReadFile(filepath.Join(dir, "ours"))
		require.NoError(t, err)
		want, err := os.ReadFile(filepath.Join(dir, "theirs"))
		require.NoError(t, err)
		require.True(t, bytes.Equal(want, got), "at %d", at)
	}
	require.NoError(t, ours.Close())
	require.Error(t, ours.Sync())
}

func TestZeroFillOnlyWhileBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file, err := walFiles(nil, &allocation{}).Create(t.TempDir(), "segment", 2<<20)
		require.NoError(t, err)
		defer file.Close()
		var end int64
		zerosAfter := func(writes int, gap time.Duration) int64 {
			for range writes {
				time.Sleep(gap)
				n, err := file.WriteAt([]byte("entry"), end)
				require.NoError(t, err)
				end += int64(n)
			}
			return file.(*segmentFile).written - end
		}
		require.Zero(t, zerosAfter(10*busyWrites, 2*busyGap))
		require.Zero(t, zerosAfter(busyWrites/2, 0), "a short burst")
		require.Positive(t, zerosAfter(busyWrites, busyGap))
	})
}
