// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage"
)

// Lowering the cutoff reveals no expired samples, does not affect the copy in the bucket, and
// allows the same range to be imported again.
func TestLowerCutoff(t *testing.T) {
	f, l := newSingleNode(t)
	files := importFiles(t.TempDir())
	f.SetImportFiles(files)
	l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: levelOwnership}))
	f.replicated.values.put(map[string][]byte{kv.HistoryBlocks.Name(): {0}, kv.HistoryKept.Name(): fmt.Append(nil, base)})
	put(t, f, l, seriesLabels(0), base, 1)
	put(t, f, l, seriesLabels(0), base+2*minute, 2)
	l.apply(t, entry.EncodeCutoff(base+minute))
	kept := floatsOf(t, f, seriesLabels(0))

	l.apply(t, entry.EncodeLowerCutoff(base+2*minute))
	require.Equal(t, base+minute, f.Cutoff(), "the entry never raises the cutoff")

	applied, _ := f.Applied()
	l.apply(t, entry.EncodeLowerCutoff(storage.NoTime))
	before, index := f.CutoffBeforeLowering()
	require.Equal(t, cutoffAtIndex{base + minute, applied}, cutoffAtIndex{before, index})
	require.Equal(t, storage.NoTime, f.Cutoff())
	require.Equal(t, kept, floatsOf(t, f, seriesLabels(0)))
	require.Empty(t, f.Values(HistoryChange), "the bucket keeps the expired samples")
	require.Equal(t, fmt.Sprint(base+minute), string(f.Value(kv.HistoryKept.Name())))

	l.apply(t, importEntry(t, f, files, [3]int64{0, 0, 7}))
	require.Equal(t, storage.ImportStats{Added: 1}, outcomeOfImport(t, f))
	for _, f := range []*FSM{f, newFSM(t, persist(t, f))} {
		require.Equal(t, "0=7 "+kept, floatsOf(t, f, seriesLabels(0)))
	}
}

// An import that overtakes a guarded cutoff is not dropped by it, also after a restart.
func TestGuardedCutoffYieldsToImport(t *testing.T) {
	f, l := newSingleNode(t)
	files := importFiles(t.TempDir())
	f.SetImportFiles(files)
	l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: levelOwnership}))
	before, _ := f.Applied()
	imported := l.apply(t, importEntry(t, f, files, [3]int64{0, 0, 7})).Index

	f = newFSM(t, persist(t, f))
	require.Empty(t, f.Apply(imported+1, 1, entry.EncodeGuardedCutoff(entry.GuardedCutoff{To: base + 1, Seen: before})).Err)
	require.Equal(t, storage.NoTime, f.Cutoff())
	require.Empty(t, f.Apply(imported+2, 1, entry.EncodeGuardedCutoff(entry.GuardedCutoff{To: base + 1, Seen: imported})).Err)
	require.Equal(t, base+1, f.Cutoff())
}
