// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"math"
	"testing"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/test/testkit/residue"
)

// snapshotHas reports whether a Raft snapshot of f contains text.
func snapshotHas(t *testing.T, f *FSM, text string) bool {
	t.Helper()
	s, err := f.Snapshot()
	require.NoError(t, err)
	defer s.Release()
	dir := t.TempDir()
	require.NoError(t, s.Persist(t.Context(), dir))
	return len(residue.Files(t, dir, text)) > 0
}

func deleteWhere(name, pattern string) []byte {
	selector := []*labels.Matcher{labels.MustNewMatcher(labels.MatchRegexp, name, pattern)}
	return entry.EncodeDelete(entry.Delete{Mint: math.MinInt64, Maxt: math.MaxInt64, Selectors: [][]*labels.Matcher{selector}})
}

func TestDeleteDropsLabelsOfHeldSamples(t *testing.T) {
	f, l := newDedupFSM(t, 0)
	play(t, f, l, "a0:pending b1:pending a15:pending b16:pending,firing")
	require.EqualValues(t, 1, f.SeriesCount(), "only the standby has sent the second series")
	require.True(t, snapshotHas(t, f, "firing"))
	l.apply(t, deleteWhere("alertstate", "f.*"))
	require.False(t, snapshotHas(t, f, "firing"))
}

func TestDeletesOfEarlierLevelsCanBeErased(t *testing.T) {
	const secret = "jane.doe@example"
	f, l := newSingleNode(t)
	l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: levelErasure - 1, MaxExemplars: 10}))
	require.True(t, addExemplar(f, labels.FromStrings("user", secret), exemplar.Exemplar{Ts: base}))
	l.apply(t, deleteWhere("user", secret))
	require.Equal(t, 1, f.replicated.exemplars.View().Len(), "a released level keeps its rules")

	l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: levelErasure, MaxExemplars: 10}))
	l.apply(t, deleteWhere("user", ".+"))
	require.Zero(t, f.replicated.exemplars.View().Len())
	last := f.LastDelete()
	l.apply(t, entry.EncodeErase(entry.Erase{}))
	require.True(t, snapshotHas(t, f, secret))
	l.apply(t, entry.EncodeErase(entry.Erase{Through: last}))
	require.False(t, snapshotHas(t, f, secret))

	require.Equal(t, last, f.LastDelete())
	_, complete := f.DeletesAfter(last - 1)
	require.False(t, complete)
	_, complete = f.DeletesAfter(last)
	require.True(t, complete)
}
