// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/residue"
)

func TestTruncatedEntriesLeaveTheDisk(t *testing.T) {
	const secret, last = "jane.doe@example.org", 12
	for _, kind := range []string{WAL, BoltDB} {
		t.Run(kind, func(t *testing.T) {
			o := testOptions(t, t.TempDir(), kind)
			o.KeepFrom = func() uint64 { return last }
			s, err := Open(o)
			require.NoError(t, err)
			fillStores(t, s, 9)
			leak := newEntry(10)
			leak.Data = bytes.Repeat([]byte(secret), 2000)
			require.NoError(t, s.Log.StoreLog(leak))
			require.NoError(t, s.Stable.Set(keyRepairEntry, leak.Data))
			require.NoError(t, s.Stable.Set(keyRepairEntry, nil))

			s.EndSegment()
			require.NoError(t, s.Log.StoreLog(newEntry(11)))
			require.NoError(t, s.Log.StoreLog(newEntry(last)))
			require.Len(t, residue.Files(t, o.Dir, secret), 2)
			require.NoError(t, s.Log.DeleteRange(1, 11))
			require.NoError(t, s.EraseTruncated())
			require.Empty(t, residue.Files(t, o.Dir, secret))

			require.NoError(t, s.Log.StoreLog(newEntry(last+1)))
			require.NoError(t, s.Close())
			s, err = OpenVerified(o, NodeState{Snapshot: 11, SnapshotTerm: 1}, func(e *CorruptionError) error { return e })
			require.NoError(t, err)
			defer s.Close()
			first, end, err := Bounds(s.Log)
			require.NoError(t, err)
			require.Equal(t, []uint64{last, last + 1}, []uint64{first, end})
		})
	}
}
