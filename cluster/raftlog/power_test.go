// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/durable"
)

func TestVoteTermAwaitsCandidate(t *testing.T) {
	dir := t.TempDir()
	s, err := openTestStores(t, dir, WAL)
	require.NoError(t, err)
	voteAfterRestart := func() string {
		require.NoError(t, s.Close())
		s, err = openTestStores(t, dir, WAL)
		require.NoError(t, err)
		term, err := s.Stable.GetUint64(keyLastVoteTerm)
		require.NoError(t, err)
		candidate, err := s.Stable.Get(keyLastVoteCand)
		require.NoError(t, err)
		return fmt.Sprintf("%s in term %d", candidate, term)
	}
	fillStores(t, s, 1)
	require.NoError(t, s.Stable.SetUint64(keyCurrentTerm, 2))
	require.NoError(t, s.Stable.SetUint64(keyLastVoteTerm, 2))
	require.Equal(t, "n1@127.0.0.1:1 in term 1", voteAfterRestart())

	require.NoError(t, s.Stable.SetUint64(keyLastVoteTerm, 2))
	require.NoError(t, s.Stable.Set(keyLastVoteCand, []byte("n2")))
	require.Equal(t, "n2 in term 2", voteAfterRestart())
}

func TestTornCreation(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{stableFile, logName(BoltDB)} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name+durable.TmpSuffix), make([]byte, 8192), 0o600))
	}
	s, err := openTestStores(t, dir, BoltDB)
	require.NoError(t, err)
	fillStores(t, s, 3)
}

// A power failure that tears the batch that seals a segment costs only that batch.
func TestTornSeal(t *testing.T) {
	original := t.TempDir()
	last := sealTail(t, filepath.Join(original, "wal"), 0)
	segments, err := filepath.Glob(filepath.Join(original, "wal", "*.wal"))
	require.NoError(t, err)
	require.Len(t, segments, 1)
	whole, err := os.ReadFile(segments[0])
	require.NoError(t, err)
	used := len(bytes.TrimRight(whole, "\x00"))
	end := (used + frameHeaderSize - 1) / frameHeaderSize * frameHeaderSize

	tears := map[string]func(b []byte, at int) []byte{
		"truncated": func(b []byte, at int) []byte { return b[:at] },
		"zeros":     func(b []byte, at int) []byte { clear(b[at:]); return b },
		"hole":      func(b []byte, at int) []byte { clear(b[at:min(at+frameHeaderSize, end)]); return b },
	}
	for name, tear := range tears {
		for at := end - 12*frameHeaderSize; at <= end; at += frameHeaderSize {
			t.Run(fmt.Sprint(name, at), func(t *testing.T) {
				dir := t.TempDir()
				require.NoError(t, os.CopyFS(dir, os.DirFS(original)))
				torn := tear(bytes.Clone(whole), at)
				require.NoError(t, os.WriteFile(filepath.Join(dir, "wal", filepath.Base(segments[0])), torn, 0o600))
				next := last
				if bytes.HasPrefix(torn, whole[:end]) {
					next++
				}
				// Bypass the checksums, because sealTail writes none.
				s, err := openTestStores(t, dir, WAL)
				require.NoError(t, err)
				for i := next; i <= last+3; i++ {
					require.NoError(t, s.base.LogStore.StoreLog(newEntry(i)))
				}
				require.NoError(t, s.Close())
				s, err = openTestStores(t, dir, WAL)
				require.NoError(t, err)
				for i := uint64(1); i <= last+3; i++ {
					var l raft.Log
					require.NoError(t, s.base.LogStore.GetLog(i, &l))
					require.Equal(t, newEntry(i).Data, l.Data)
				}
			})
		}
	}
}
