// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

func TestEditsAreNeverLost(t *testing.T) {
	f, l := newSingleNode(t)
	var index uint64
	for i := range int64(maxEdits + 5) {
		index = l.apply(t, entry.EncodeDelete(entry.Delete{Selectors: selectMetric("x"), Mint: i, Maxt: i})).Index
	}
	edits := f.EditsSince(0)
	require.Len(t, edits, maxEdits)
	require.True(t, edits[0].Range.Contains(entry.TimeRange{Mint: 0, Maxt: 5}))

	s, err := f.Snapshot()
	require.NoError(t, err)
	defer s.Release()
	dir := t.TempDir()
	require.NoError(t, s.Persist(t.Context(), dir))
	restored := newFSM(t, dir)
	require.Empty(t, restored.EditsSince(index))
	require.Equal(t, []Edit{{Index: index, Range: entry.TimeRange{Mint: math.MinInt64, Maxt: math.MaxInt64}}}, restored.EditsSince(index-1))
}
