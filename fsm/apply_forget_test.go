// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// The first write still wins after a series was forgotten, and gaps can still be filled.
func TestLateSamplesOfForgottenSeries(t *testing.T) {
	f, l := newDedupFSM(t, 24*time.Hour)
	put(t, f, l, name("ended"), base, 1)
	put(t, f, l, name("ended"), base+2000, 2)
	put(t, f, l, name("active"), base+120*minute, 1)
	l.apply(t, entry.EncodeCutoff(0))
	require.EqualValues(t, 2, f.SeriesCount(), "older logs must replay as they did")

	require.True(t, f.HasIdleSeries(base+60*minute))
	l.apply(t, entry.EncodeForget(entry.Forget{Before: base + 60*minute}))
	require.False(t, f.HasIdleSeries(base+60*minute))
	require.EqualValues(t, 1, f.SeriesCount())
	require.Equal(t, base+2000, f.replicated.storedTo, "samples of active series must not need a lookup")

	require.Empty(t, put(t, f, l, name("ended"), base, 1).Refused)
	require.Equal(t, map[Reason]int{Duplicate: 1}, put(t, f, l, name("ended"), base+2000, 9).Refused)
	require.EqualValues(t, 1, f.SeriesCount(), "retries must not bring the series back")
	require.Empty(t, put(t, f, l, name("ended"), base+1000, 3).Refused)
	require.Equal(t, map[Reason]int{Duplicate: 1}, put(t, f, l, name("ended"), base+2000, 9).Refused)
	require.Equal(t, "0=1 1000=3 2000=2", floatsOf(t, f, name("ended")))
}

// The backlog of an HA replica only fills the gaps of a forgotten series.
func TestReplicaBacklogOfForgottenSeries(t *testing.T) {
	f, l := newDedupFSM(t, 24*time.Hour)
	sendAs(t, f, l, name("m"), "a0 a30 a60 a150 a180 a210")
	l.apply(t, entry.EncodeForget(entry.Forget{Before: base + 60*minute}))
	require.Zero(t, f.SeriesCount())
	sendAs(t, f, l, name("m"), "b5 b35 b65 b95 b125 b155 b185 b245")
	require.Equal(t, "0 30 60 95 125 150 180 210 245", timesOf(t, f))
}
