// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// The levels are stored on disk and sent between nodes, so they must not change.
func TestLevels(t *testing.T) {
	require.EqualValues(t, 21, entry.Level)
	for k, want := range map[entry.Kind]uint32{
		0: 0, entry.KindAppend: 1, entry.KindDelete: 1, entry.KindClean: 1, entry.KindCutoff: 1, entry.KindUserSnapshot: 1,
		entry.KindNoop: 1, entry.KindSettings: 1,
		entry.KindDigest: 2, entry.KindShipped: 3, entry.KindImport: 5, entry.KindClockBack: 6, entry.KindCompatibleSnapshot: 7,
		entry.KindLowerCutoff: 9, entry.KindGuardedCutoff: 9, entry.KindForget: 10, entry.KindExpiry: 12,
		entry.KindGracePeriod: 14, entry.KindPurge: 14, entry.KindRetention: 15, entry.KindErase: 17, entry.KindErase + 1: 0, 255: 0,
	} {
		require.Equal(t, want, k.Level(), k)
		require.Equal(t, want, entry.KindOf([]byte{entryVersion, byte(k)}).Level())
	}
	require.Zero(t, entry.KindOf(nil).Level())
}

func olderFSM(t *testing.T, level uint32) *FSM {
	return openFSM(t, Options{Dir: t.TempDir(), Storage: storage.Options{Manual: true}, Level: level}, "")
}

// An older binary stops with an explanatory error at an entry that it does not support.
func TestOlderLevelStops(t *testing.T) {
	for name, entry := range map[string][]byte{
		"kind":     entry.EncodeDigest(entry.Digest{ID: "a"}),
		"settings": entry.EncodeSettings(entry.Settings{MinVersion: 2}),
	} {
		f := olderFSM(t, 1)
		r := f.Apply(1, 1, entry)
		require.Contains(t, r.Err, "upgrade", name)
		require.Error(t, f.Err(), name)
		now := olderFSM(t, 2)
		require.Empty(t, now.Apply(1, 1, entry).Err, name)
	}
	f := olderFSM(t, 1)
	f.Apply(1, 1, entry.EncodeSettings(entry.Settings{MinVersion: 2}))
	require.ErrorIs(t, f.Err(), entry.ErrNewer)
	require.ErrorContains(t, f.Err(), "needs log format level 2, but this binary supports only 1; upgrade it")
	require.Zero(t, f.Settings().MinVersion)
}

// An older binary rejects a snapshot from a cluster with a higher format level.
func TestOlderLevelRejectsSnapshot(t *testing.T) {
	f, l := newSingleNode(t)
	l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: 2, ClusterID: "c"}))
	put(t, f, l, name("x"), base, 1)
	dir := persist(t, f)

	_, err := Open(Options{Dir: t.TempDir(), Level: 1}, dir)
	require.ErrorIs(t, err, entry.ErrNewer)
	require.ErrorContains(t, err, "needs log format level 2, but this binary supports only 1; upgrade it")

	g := olderFSM(t, 1)
	require.ErrorIs(t, g.Restore(dir), entry.ErrNewer)
	require.ErrorIs(t, g.Err(), entry.ErrNewer, "a running node must stop")

	h := newFSM(t, dir)
	require.Equal(t, dump(t, f), dump(t, h), "the snapshot must be intact")
}

// Check accepts every kind of entry that this version produces.
func TestCheckPassesEveryKind(t *testing.T) {
	f := newFSM(t, "")
	files, err := os.ReadDir(goldenDir)
	require.NoError(t, err)
	seen := map[entry.Kind]bool{}
	for _, x := range files {
		name := strings.TrimSuffix(x.Name(), ".hex")
		if strings.HasPrefix(name, "result") || strings.HasPrefix(name, "state") || strings.HasPrefix(name, "manifest") {
			continue
		}
		b := readGolden(t, name)
		require.NoError(t, f.Check(b), name)
		seen[entry.KindOf(b)] = true
	}
	for k := range entry.Kind(255) {
		require.Equal(t, k.Level() > 0, seen[k], "golden entry of kind %s", k)
	}
}
