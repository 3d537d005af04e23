// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// While the bucket has a block list, deletes are recorded as history changes. The changes survive a
// snapshot, and their total size is limited.
func TestDeletesAreRecordedAsHistoryChanges(t *testing.T) {
	f, l := newSingleNode(t)
	remove := func(value string) {
		ms := []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, "a", value)}
		l.apply(t, entry.EncodeDelete(entry.Delete{Selectors: [][]*labels.Matcher{ms}, Mint: 3, Maxt: 9}))
	}
	l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: levelHistory}))
	remove("x")
	require.Empty(t, f.Values(HistoryChange), "nothing must be recorded without a bucket")
	f.replicated.values.put(map[string][]byte{kv.HistoryBlocks.Name(): {0}})
	remove("y")
	notes := f.Values(HistoryPrefix)
	require.Len(t, notes, 2)
	f = newFSM(t, persist(t, f))
	require.Equal(t, notes, f.Values(HistoryPrefix))
	for key, value := range f.Values(HistoryChange) {
		c, err := DecodeChange(key, value)
		require.NoError(t, err)
		index, _ := f.Applied()
		require.Equal(t, index, c.Index)
		require.True(t, c.Matches(labels.FromStrings("a", "y")))
		require.EqualValues(t, 9, c.Maxt)
	}

	for i := range 5 {
		require.Equal(t, i > 1, f.ChangesFull(), i)
		f.recordChange(uint64(100+i), []byte(strings.Repeat("x", maxChangeBytes/3)))
	}
	keys := slices.Sorted(maps.Keys(f.Values(HistoryChange)))
	require.Equal(t, []string{ChangeKey(102), ChangeKey(103), ChangeKey(104)}, keys, "the oldest changes must be dropped")
}
