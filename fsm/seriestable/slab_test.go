// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriestable

import (
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"weak"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
)

func podLabels(id uint64) labels.Labels { return labels.FromStrings("pod", strconv.FormatUint(id, 10)) }

// Compaction changes nothing that a caller can see, whichever series survive.
func TestCompactionKeepsSeries(t *testing.T) {
	rng, table := rand.New(rand.NewPCG(1, 2)), New(NewSums(), 0)
	var live []*Series
	var counts Cardinality
	for _, dropPercent := range []int{10, 99, 50, 0, 15, 15, 100, 70} {
		for range slabSize + 1000 {
			s := table.Add(podLabels(table.NextID))
			s.LastT().Store(int64(s.ID))
			table.SetKind(s, Kind(s.ID%3))
			table.SetOwner(s, table.Owner([]string{"", "rule"}[s.ID%2]))
			s.Pair(true).Last = 1
			live = append(live, s)
		}
		counts.Count(table)
		before := table.Copy()
		all, _ := before.List()
		table.Drop(func(labels.Labels, int64) bool { return rng.IntN(100) < dropPercent })
		require.True(t, slices.EqualFunc(all, slices.Collect(before.All()), sameRow), "a copy must not change")
		live = slices.DeleteFunc(live, func(s *Series) bool { return s.Dropped() })

		var byID []*Series
		for id := range table.NextID + 1 {
			if s := table.ByID(id); s != nil {
				byID = append(byID, s)
				intact := s.ID == id && s.LastT().Load() == int64(id) && s.Kind() == Kind(id%3) && (s.Owner() != nil) == (id%2 == 1)
				require.True(t, intact && table.Page(id).Paired(id) && table.ByLabels(s.Labels) == s, id)
			}
		}
		require.True(t, slices.Equal(live, byID))
		after := rng.Uint64N(table.NextID)
		slices.Reverse(byID)
		byID = slices.DeleteFunc(byID, func(s *Series) bool { return s.ID <= after })
		require.True(t, slices.Equal(byID, slices.Collect(table.Newest(after))))
		counts.Count(table)
		require.Equal(t, len(live), counts.Rank("pod", 0).NumLabelPairs)
		require.LessOrEqual(t, len(table.slabs), 1+len(live)*5/4/slabSize)
		require.LessOrEqual(t, len(table.byHash.buckets), 1+len(live)*5/4)
	}
}

// Most lookups of a new series read no other series, even after all series have been replaced.
func TestIndexFiltersAbsentSeries(t *testing.T) {
	const live = 4000
	rng, index := rand.New(rand.NewPCG(1, 2)), &New(NewSums(), 0).byHash
	all := make([]Series, 10*live)
	for i := range all {
		all[i].keySum = rng.Uint64()
		index.add(&all[i])
		if i >= live {
			index.remove(&all[i-live])
		}
	}
	searched := 0
	for range live {
		if index.chain(rng.Uint64()) != nil {
			searched++
		}
	}
	require.Less(t, searched, live/6)
}

func sameRow(a, b snapshot.Series) bool {
	return a.ID == b.ID && a.LastT == b.LastT && a.Kind == b.Kind && labels.Equal(a.Labels, b.Labels)
}

func TestRestoreSparseIDsInAnyOrder(t *testing.T) {
	table := New(NewSums(), 0)
	for _, id := range []uint64{7, 1 << 40, 8, 1<<40 + 1, 3, 1 << 20} {
		table.Restore(snapshot.Series{ID: id, LastT: int64(id), Labels: podLabels(id)})
	}
	var times []int64
	for s := range table.Copy().All() {
		times = append(times, table.ByID(s.ID).LastT().Load())
	}
	require.Equal(t, []int64{3, 7, 8, 1 << 20, 1 << 40, 1<<40 + 1}, times)
	require.Len(t, table.slabs, 1)
}

// Scrape caches and requests refer to series for some time after they were dropped.
func TestDroppedSeriesKeepNoMemory(t *testing.T) {
	table := New(NewSums(), 0)
	survivor, cached, predicted := table.Add(podLabels(1)), table.Add(podLabels(2)), table.Add(podLabels(3))
	survivor.After[0].Store(predicted)
	oldSlab, oldSeries := weak.Make(table.slabs[0]), weak.Make(predicted)
	table.Drop(func(ls labels.Labels, _ int64) bool { return !labels.Equal(ls, survivor.Labels) })
	runtime.GC()
	require.True(t, oldSlab.Value() == nil && oldSeries.Value() == nil)
	require.True(t, cached.Dropped())
	require.Same(t, survivor, table.ByID(1))
}

func TestReadsDuringCompaction(t *testing.T) {
	table := New(NewSums(), 0)
	for range 200 {
		table.Add(podLabels(table.NextID))
	}
	survivor := table.Add(podLabels(table.NextID))
	survivor.LastT().Store(42)
	var done atomic.Bool
	var readers sync.WaitGroup
	readers.Go(func() {
		for ok := true; ok && !done.Load(); {
			ok = assert.EqualValues(t, 42, table.LookUp(survivor.ID).LastT().Load()) &&
				assert.True(t, table.HasIdle(43) && slices.Contains(slices.Collect(table.Newest(0)), survivor))
		}
	})
	rng := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		table.Add(podLabels(table.NextID))
		table.Drop(func(_ labels.Labels, lastT int64) bool { return lastT != 42 && rng.IntN(4) == 0 })
	}
	done.Store(true)
	readers.Wait()
}
