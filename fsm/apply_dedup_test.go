// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// newDedupFSM opens a state machine with HA deduplication enabled.
func newDedupFSM(t testing.TB, window time.Duration) (*FSM, *raftLog) {
	f, l := newSingleNode(t)
	l.apply(t, entry.EncodeSettings(entry.Settings{
		MinVersion: entry.Level, OutOfOrderWindow: window, MaxExemplars: 10,
		ReplicaLabels: "replica",
	}))
	return f, l
}

// sendAs writes the samples in text, in which "a30" is a sample from replica a at second 30. Each
// sample's value equals its time.
func sendAs(t *testing.T, f *FSM, l *raftLog, ls labels.Labels, text string) (out Outcome) {
	t.Helper()
	for _, x := range strings.Fields(text) {
		at := int64(0)
		_, err := fmt.Sscanf(x[1:], "%d", &at)
		require.NoError(t, err)
		b := f.NewBatch()
		b.SetReplica(x[:1])
		b.Series(ls)
		b.Add(storage.Sample{T: base + at*1000, V: float64(at)})
		out, err = b.Commit(t.Context(), l)
		require.NoError(t, err)
		b.Release()
	}
	return out
}

func timesOf(t *testing.T, f *FSM) string {
	var out []string
	for _, x := range strings.Split(dump(t, f), " ") {
		if at, _, ok := strings.Cut(x, "="); ok && !strings.Contains(x, "{") {
			var ms int64
			_, err := fmt.Sscan(at, &ms)
			require.NoError(t, err)
			out = append(out, fmt.Sprint((ms-base)/1000))
		}
	}
	return strings.Join(out, " ")
}

// loggedTimes returns the times, in seconds, of the samples that a LogReader finds in entries.
func loggedTimes(t *testing.T, f *FSM, entries [][]byte) string {
	r := f.NewLogReader()
	var out []string
	for i, e := range entries {
		added, err := r.Read(uint64(i+1), e)
		require.NoError(t, err)
		for _, x := range added.Floats {
			out = append(out, fmt.Sprint((x.T-base)/1000))
		}
	}
	return strings.Join(out, " ")
}

// Below levelFamilies, a standby sample survives a snapshot, is removed by a delete, and
// is sent to remote-write endpoints once it is stored.
func TestReplicas(t *testing.T) {
	f, l := newSingleNode(t)
	l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: levelFamilies - 1, ReplicaLabels: "replica"}))
	out := sendAs(t, f, l, name("x"), "a0 b10 a15 b25 a30 b40")
	require.Equal(t, 1, out.Floats, "a deduplicated sample counts as accepted")
	require.Equal(t, "0 15 30", timesOf(t, f))
	known := f.Replicas()
	require.Len(t, known, 2)
	require.Equal(t, int64(1), known[0].Held)
	require.Equal(t, base+40_000, known[1].Newest)

	dir := persist(t, f)
	g := newFSM(t, dir)
	require.Equal(t, f.Replicas(), g.Replicas())
	deleted := newFSM(t, dir)
	before := slices.Clone(l.entries)
	for x, l := range map[*FSM]*raftLog{f: l, g: {leader: g, entries: slices.Clone(before)}} {
		sendAs(t, x, l, name("x"), "b55")
		require.Equal(t, "0 15 30 40 55", timesOf(t, x), "the standby sample must fill the gap")
		require.Equal(t, "b", x.Replicas()[1].Name)
		require.Equal(t, int64(1), x.Replicas()[1].Held)
	}
	require.Equal(t, digestOf(t, f), digestOf(t, g))

	require.Equal(t, "0 15 30 40 55", loggedTimes(t, f, l.entries))
	require.Equal(t, "0 15 30 40 55", loggedTimes(t, g, l.entries),
		"g was restored from a snapshot, so it looks up the earlier samples in storage")

	ld := &raftLog{leader: deleted, entries: before}
	ld.apply(t, entry.EncodeDelete(entry.Delete{Selectors: [][]*labels.Matcher{{everything}}, Mint: base + 35_000, Maxt: base + 45_000}))
	sendAs(t, deleted, ld, name("x"), "b55")
	require.Equal(t, "0 15 30 55", timesOf(t, deleted))
}
