// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"math"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/test/testkit/hatest"
)

type localData struct {
	storage.ChunkQueryable
	storage.Queryable
}

// TestReplicasAndLocalStorage reads a pair's blocks, and the samples of a cluster that ran beside
// the pair for some time.
func TestReplicasAndLocalStorage(t *testing.T) {
	const minute, hour = hatest.Minute, hatest.Hour
	all := hatest.Range{To: 8 * hour}
	a := hatest.Replica{
		Range: all, Seed: 1, Latency: 200, Own: 9e6, Down: []hatest.Range{{From: 2 * hour, To: 200 * minute}},
		Unreachable: []hatest.Range{{From: 30 * minute, To: 40 * minute}},
	}.Record()
	b := hatest.Replica{Range: all, Seed: 2, Offset: 40, Latency: 200, Own: 2e6}.Record()
	healthy := hatest.Replica{Range: all, Seed: 3, Offset: 7000, Latency: 200, Own: 5e6}.Record()

	var first hatest.Data
	for _, lengths := range [][2]int64{{2 * hour, 2 * hour}, {7 * hour, 50 * minute}} {
		f := newFixture(t, 6*3600, nil)
		f.samples.SampleAndChunkQueryable = localData{Queryable: healthy.Between(6*hour, all.To)}
		f.upload(bucket.Block{Owner: bucket.Own, Mirror: true}, 5*hour, 7*hour, healthy.Between(5*hour, 7*hour-1).List()...)
		for i, d := range []hatest.Data{a, b} {
			for from := int64(0); from < 7*hour; from += lengths[i] {
				to := min(from+lengths[i], 7*hour)
				f.upload(bucket.Block{Owner: bucket.Foreign, Replica: "ab"[i : i+1]}, from, to, d.Between(from, to-1).List()...)
			}
		}
		hatest.RequireSameResults(t, healthy, f.samples, hatest.Range{From: 15 * minute, To: all.To}, append(hatest.HealthQueries, hatest.Queries...))

		whole := hatest.Read(t, f.samples, math.MinInt64, math.MaxInt64)
		require.Equal(t, healthy.Between(5*hour, all.To).Lines(), whole.Between(5*hour, all.To).Lines(), "only the cluster's samples")
		if first == nil {
			first = whole
		}
		require.Equal(t, first.Lines(), whole.Lines(), "the block layout must not matter")
		bucket := labels.MustNewMatcher(labels.MatchEqual, "le", "0.1")
		for _, at := range []int64{30 * minute, 2 * hour, 200 * minute, 5 * hour, 7 * hour} {
			require.Equal(t, whole.Between(at, at+minute).Lines(), hatest.Read(t, f.samples, at, at+minute).Lines())
			require.Equal(t, whole.Matching(bucket).Between(at-minute, at).Lines(), hatest.Read(t, f.samples, at-minute, at, bucket).Lines())
		}
	}
}

// Only queries in which a replica competes with another source pay for deduplication.
func TestNeedsDedup(t *testing.T) {
	const day = 24 * hatest.Hour
	blocks := []bucket.Block{
		{Replica: "a", MinTime: 0, MaxTime: 4 * day},
		{Replica: "b", MinTime: 2 * day, MaxTime: 3 * day},
		{MinTime: 5 * day, MaxTime: 9 * day},
	}
	require.False(t, needsDedup(blocks, 0, day, 9*day))
	require.False(t, needsDedup(blocks, 3*day+day/2, 20*day, 9*day))
	require.False(t, needsDedup(blocks, 5*day, 20*day, 0))
	require.True(t, needsDedup(blocks, 0, 2*day, 9*day))
	require.True(t, needsDedup(blocks, 0, day, day))
}

// An import must not rely on samples that another program may delete, or that are lost.
func TestOwned(t *testing.T) {
	f := newFixture(t, 3000, run(3000, 3300, 1))
	f.add(bucket.Block{Owner: bucket.Own, Imported: true}, run(0, 300, 2))
	f.add(bucket.Block{Owner: bucket.Foreign}, run(300, 600, 3))
	f.add(bucket.Block{Owner: bucket.Foreign, Replica: "a"}, run(600, 900, 4))
	f.add(bucket.Block{Owner: bucket.Own, Health: bucket.Corrupt}, run(900, 1200, 5))
	got := hatest.Read(t, f.samples.Owned(), 0, hatest.Hour)
	require.Len(t, got, 1)
	require.Len(t, got[0].Samples, 40)
	require.Empty(t, got.Between(300*hatest.Second, 3000*hatest.Second-1))
}
