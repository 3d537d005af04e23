// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// The level is stored on disk and sent between nodes. A new one needs a recording in test/upgrade.
func TestLevel(t *testing.T) {
	require.EqualValues(t, 21, entry.Level)
	require.Zero(t, rulesAt(entry.Level), "the newest level must have no legacy rule")
}

// The rules of a released level never change, or a replay would give other samples.
func TestReleasedLevelsKeepTheirRules(t *testing.T) {
	firstWithout := map[string]uint32{
		"dropsLoneExemplars": 5, "markersCreateSeries": 6, "keepsEmptiedSeries": 6, "scrapesLackSlots": 6, "lacksHistory": 6,
		"lacksTermHashes": 6, "lacksOwnership": 9, "electsPerSeries": 11, "laxElections": 12, "dropsLoneMarkers": 13,
		"lacksScrapedSeries": 13, "rulesByTimestamps": 16, "deleteKeepsLabels": 17, "lacksExemplarWindow": 18,
		"cutoffDropsSeries": 20, "jobsShareSlots": 20, "marksRejected": 20, "splitsWrites": 21,
	}
	for level := range uint32(entry.Level + 1) {
		for rule, applies := range reflect.ValueOf(rulesAt(level)).Fields() {
			require.Equal(t, level < firstWithout[rule.Name], applies.Bool(), "%s at level %d", rule.Name, level)
		}
	}
}

func olderFSM(t *testing.T, level uint32) *FSM {
	return openFSM(t, Options{Dir: t.TempDir(), Storage: storage.Options{Manual: true}, Level: level}, "")
}

// An older binary stops with an explanatory error at a level that it does not support.
func TestOlderLevelStops(t *testing.T) {
	require.Empty(t, olderFSM(t, 2).Apply(1, 1, entry.EncodeSettings(entry.Settings{MinVersion: 2})).Err)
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
		require.Equal(t, k.IsKnown(), seen[k], "golden entry of kind %s", k)
	}
}
