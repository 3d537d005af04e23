// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// A delete immediately drops the series that it empties, so they no longer count toward the limit.
// Series with recent samples remain, and the state is the same after a restart.
func TestDeleteDropsEmptiedSeries(t *testing.T) {
	f, l := newSingleNode(t)
	level := func(n uint32) { l.apply(t, entry.EncodeSettings(entry.Settings{MaxExemplars: 100, MinVersion: n})) }
	del := func(id string, mint, maxt int64) {
		l.apply(t, entry.EncodeDelete(entry.Delete{ID: id, Selectors: [][]*labels.Matcher{equals("code", "200")}, Mint: mint, Maxt: maxt}))
	}
	for i := range 10 {
		put(t, f, l, requestSeries(i), base, 1)
	}
	put(t, f, l, name("other"), base, 1)
	bytes := f.LabelBytes()
	level(levelEndedSeries - 1)
	del("old", storage.NoTime, base+1)
	require.EqualValues(t, 11, f.SeriesCount(), "the previous format level keeps the series")

	put(t, f, l, requestSeries(9), base+2000, 1)
	level(levelEndedSeries)
	del("part", base+1000, base+3000)
	require.EqualValues(t, 11, f.SeriesCount(), "a partial delete keeps the series, because they may have earlier samples")
	put(t, f, l, requestSeries(9), base+5000, 1)
	del("most", storage.NoTime, base+4000)
	require.EqualValues(t, 2, f.SeriesCount(), "one matching series has a newer sample")
	require.Less(t, f.LabelBytes(), bytes/2)
	flushed, err := f.Storage().FlushOne()
	require.NoError(t, err)
	require.True(t, flushed, "the memtable must be frozen to free the deleted samples")

	require.Equal(t, 1, put(t, f, l, requestSeries(9), base+6000, 2).Floats)
	require.Equal(t, 1, put(t, f, l, requestSeries(1), base, 3).Floats, "a dropped series can be created again")
	require.Equal(t, "0=3", floatsOf(t, f, requestSeries(1)))
	g := newFSM(t, persist(t, f))
	require.Equal(t, dump(t, f), dump(t, g))
	require.Equal(t, f.SeriesCount(), g.SeriesCount())
	require.Equal(t, f.LabelBytes(), g.LabelBytes())
}

// A stale marker does not create a series. This matters because a scrape that is rejected for its
// size writes stale markers for series that were never stored.
func TestStaleMarkerCreatesNoSeries(t *testing.T) {
	f, l := newSingleNode(t)
	l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: levelEndedSeries}))
	put(t, f, l, name("known"), base, 1)
	behind := newFSM(t, "")
	l.catchUp(behind)
	put(t, f, l, name("later"), base, 1)
	for _, node := range []*FSM{f, behind} {
		out := commit(t, node, l, func(b *Batch) {
			for _, s := range []string{"known", "later", "never"} {
				b.Series(name(s))
				b.Add(storage.Sample{T: base + 1000, V: staleNaN})
			}
		})
		require.Equal(t, 3, out.Floats)
		require.EqualValues(t, 2, f.SeriesCount())
	}
	require.Equal(t, "0=1 1000=NaN", floatsOf(t, f, name("later")), "the marker applies to a series that only the leader has")
}
