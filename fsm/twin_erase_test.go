// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

// TestTwinErasure is TestTwin at a level at which deletes drop exemplars and can be forgotten, at
// which exemplars may be out of order, and at which snapshots have label segments. A replica that has
// missed a forgotten delete must not keep its own blocks in a catch-up.
func TestTwinErasure(t *testing.T) {
	runs, entries := envInt("DEUCALION_RUNS", 3), envInt("DEUCALION_TWIN_ENTRIES", 120)
	if testing.Short() {
		runs, entries = 1, 60
	}
	events := map[string]int{}
	for _, seed := range testseed.List(t, runs) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := newTwin(t, seed)
			w.startAbsentees(seed)
			w.level, w.events, w.model.events = levelLabelSegments, events, events
			w.run(entries)
		})
	}
	t.Log(events)
	if runs*entries >= 300 {
		require.NotZero(t, events["exemplar deleted"])
		require.NotZero(t, events["delete forgotten"])
	}
}

// stepErase deletes samples, and then forgets the deletes up to a recent index, or none.
func (w *twin) stepErase() {
	w.stepDelete()
	index := uint64(len(w.log) + 1)
	x := entry.Erase{Through: oneOf(w, []uint64{0, index - 1, index - 1, index - min(index, 5)})}
	want := slices.Clone(w.replicas[0].f.RecentDeletes())
	for len(want) > 0 && want[0].Index <= x.Through {
		want = want[1:]
		w.events["delete forgotten"]++
	}
	w.model.next(w, func(m *twinModel) { m.erase(index, x) })
	w.apply(entry.EncodeErase(x), nil, false)
	for _, r := range w.replicas {
		got, complete := r.f.DeletesAfter(max(x.Through, w.model.erasedDeletes))
		require.True(w, complete, r.name)
		require.ElementsMatch(w, want, got, r.name)
		require.Len(w, r.f.RecentDeletes(), len(want), r.name)
	}
}

func (m *twinModel) erase(index uint64, x entry.Erase) {
	var changes kv.Changes
	kv.LastErasure.Set(&changes, index)
	if x.Through > m.erasedDeletes {
		m.erasedDeletes = x.Through
		kv.ErasedDeletes.Set(&changes, x.Through)
	}
	encoded, _ := changes.Encoded()
	maps.Copy(m.values, encoded)
}
