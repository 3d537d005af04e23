// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/residue"
)

func newFSMAtLevel(t *testing.T, level uint32) (*FSM, *raftLog) {
	f := newFSM(t, "")
	l := newLog(f)
	l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: level, ClusterID: "c", OutOfOrderWindow: 100 * time.Hour}))
	return f, l
}

// writeUsers appends a sample to the series of the users in [from, to).
func writeUsers(t *testing.T, f *FSM, l *raftLog, from, to int, at int64) {
	commit(t, f, l, func(b *Batch) {
		for i := from; i < to; i++ {
			b.Series(labels.FromStrings("__name__", "logins", "user", fmt.Sprintf("user%d@example.org", i)))
			b.Add(storage.Sample{T: at, V: float64(i)})
		}
	})
}

func segmentsOf(t *testing.T, dir string) []snapshot.Segment {
	m, err := snapshot.Verify(dir, true, nil)
	require.NoError(t, err)
	return m.Labels
}

func segmentsHave(t *testing.T, dir, text string) bool {
	return len(residue.Files(t, filepath.Join(dir, snapshot.LabelsName), text)) > 0
}

func requireRestores(t *testing.T, f *FSM, dir string) {
	t.Helper()
	require.NoError(t, snapshot.Verifier(true)(dir))
	require.Equal(t, describeState(t, f), describeState(t, newFSM(t, dir)))
}

func TestSnapshotWithoutNewSeriesWritesNoLabels(t *testing.T) {
	const targets = 3
	f, l := newFSMAtLevel(t, levelLabelSegments)
	scrapeTargets(t, f, l, 0, targets, base)
	first := persist(t, f)
	scrapeTargets(t, f, l, 0, targets, base+30_000)
	second := persistAfter(t, f, first)
	require.Zero(t, unlinkedBytes(t, filepath.Join(second, snapshot.LabelsName)))
	require.Less(t, unlinkedBytes(t, second), int64(40*targets*seriesPerTarget), "including two samples per series")
	require.NoError(t, os.RemoveAll(first))
	requireRestores(t, f, second)
}

func TestSegmentsUnderChurn(t *testing.T) {
	const live, step, rounds = 400, 20, 60
	f, l := newFSMAtLevel(t, levelLabelSegments)
	var dir string
	var written, size int64
	for round := range rounds {
		at := base + int64(round)*60_000
		writeUsers(t, f, l, round*step, round*step+live, at)
		l.apply(t, entry.EncodeForget(entry.Forget{Before: at}))
		require.EqualValues(t, live, f.SeriesCount())
		dir = persistAfter(t, f, dir)
		written += unlinkedBytes(t, filepath.Join(dir, snapshot.LabelsName))
		segments := segmentsOf(t, dir)
		require.LessOrEqual(t, len(segments), 6)
		if round == 0 {
			size = 2 * segments[0].Size
		}
		require.False(t, segmentsHave(t, dir, fmt.Sprintf("user%d@", round*step-live/4-1)))
	}
	require.Less(t, written, rounds*size/2, "most labels must be linked")
	requireRestores(t, f, dir)
}

func TestSegmentsForgetDroppedSeries(t *testing.T) {
	const secret = "user0@"
	for name, step := range map[string]func(*testing.T, *FSM, *raftLog){
		"delete":  func(t *testing.T, _ *FSM, l *raftLog) { l.apply(t, deleteWhere("user", ".*r0@.*")) },
		"erasure": func(t *testing.T, _ *FSM, l *raftLog) { l.apply(t, entry.EncodeErase(entry.Erase{})) },
		"age":     func(t *testing.T, f *FSM, l *raftLog) { writeUsers(t, f, l, 1, 2, base+(25*time.Hour).Milliseconds()) },
	} {
		t.Run(name, func(t *testing.T) {
			f, l := newFSMAtLevel(t, levelLabelSegments)
			writeUsers(t, f, l, 0, 100, base)
			writeUsers(t, f, l, 1, 100, base+10)
			dir := persist(t, f)
			l.apply(t, entry.EncodeForget(entry.Forget{Before: base + 1}))
			dir = persistAfter(t, f, dir)
			require.True(t, segmentsHave(t, dir, secret), "one idle series is not worth a rewrite")
			requireRestores(t, f, dir)
			step(t, f, l)
			dir = persistAfter(t, f, dir)
			require.False(t, segmentsHave(t, dir, secret))
			requireRestores(t, f, dir)
		})
	}
}

// Corruption in place affects all hard links of a file.
func TestCorruptSegmentSparesOneSnapshot(t *testing.T) {
	f, l := newFSMAtLevel(t, levelLabelSegments)
	writeUsers(t, f, l, 0, 200, base)
	older := persist(t, f)
	newer := persistAfter(t, f, older)
	file, err := os.OpenFile(filepath.Join(newer, segmentsOf(t, newer)[0].Path), os.O_WRONLY, 0)
	require.NoError(t, err)
	_, err = file.WriteAt([]byte("?"), 100)
	require.NoError(t, err)
	require.NoError(t, file.Close())
	require.ErrorIs(t, snapshot.Verifier(false)(newer), snapshot.ErrUnusable)
	requireRestores(t, f, older)

	// A running node replaces the file before another snapshot depends on it.
	for range 2 {
		newer = persistAfter(t, f, newer)
		requireRestores(t, f, newer)
	}
	require.Equal(t, 1.0, testutil.ToFloat64(f.metrics.corruptSegments))
}

// A catch-up fetches only one copy of each segment.
func TestMissingSpareIsNoCorruption(t *testing.T) {
	f, l := newFSMAtLevel(t, levelLabelSegments)
	writeUsers(t, f, l, 0, 200, base)
	fetched := persist(t, f)
	require.NoError(t, os.Remove(filepath.Join(fetched, segmentsOf(t, fetched)[0].Path+".spare")))
	g := newFSM(t, fetched)
	requireRestores(t, g, persistAfter(t, g, fetched))
	require.Zero(t, testutil.ToFloat64(g.metrics.corruptSegments))
}

func TestSegmentsOfAnotherLogAreNotLinked(t *testing.T) {
	other, l := newFSMAtLevel(t, levelLabelSegments)
	writeUsers(t, other, l, 0, 10, base)
	f, l := newFSMAtLevel(t, levelLabelSegments)
	writeUsers(t, f, l, 1, 11, base)
	requireRestores(t, f, persistAfter(t, f, persist(t, other)))
	require.Zero(t, testutil.ToFloat64(f.metrics.corruptSegments))

	// A node's own segments become those of another log when its state is replaced.
	own := persist(t, f)
	require.NoError(t, f.Restore(persist(t, other)))
	requireRestores(t, other, persistAfter(t, f, own))
}

// Series that come and go while a snapshot is written must not change it.
func TestSeriesReplacedDuringSnapshot(t *testing.T) {
	f, l := newFSMAtLevel(t, levelLabelSegments)
	writeUsers(t, f, l, 0, 100, base)
	writeUsers(t, f, l, 2, 100, base+10)
	want := describeState(t, f)
	s, err := f.Snapshot()
	require.NoError(t, err)
	defer s.Release()
	l.apply(t, entry.EncodeForget(entry.Forget{Before: base + 1}))
	writeUsers(t, f, l, 1, 2, base+20)
	dir := t.TempDir()
	require.NoError(t, s.Persist(t.Context(), dir))
	require.Equal(t, want, describeState(t, newFSM(t, dir)))
}

// The follower's memtable has the only copy of samples whose series the leader no longer knows.
func TestCatchUpKeepsMemtableOfDroppedSeries(t *testing.T) {
	for _, corrupt := range []bool{false, true} {
		leader, l := newFSMAtLevel(t, levelLabelSegments)
		follower := newFSM(t, "")
		writeUsers(t, leader, l, 0, 100, base)
		leader.Storage().Freeze()
		l.catchUp(follower)
		own := persist(t, follower)
		if corrupt {
			own = corruptCopy(t, own, segmentsOf(t, own)[0].Path, func([]byte) []byte { return nil })
		}
		l.apply(t, entry.EncodeForget(entry.Forget{Before: math.MaxInt64}))
		l.apply(t, deleteWhere("user", "user7@.*"))
		writeUsers(t, leader, l, 90, 110, base+10)
		dir, plan := catchUp(t, persist(t, leader), openBase(t, own))
		require.Equal(t, corrupt, len(plan.Keep) == 0)
		requireRestores(t, leader, dir)
		requireRestores(t, leader, persistAfter(t, newFSM(t, dir), dir))
	}
}
