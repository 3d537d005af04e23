// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tombstones"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/memtable"
)

// randomTable returns a memtable with samples of a few series in [from, to). Each value equals its
// timestamp.
func randomTable(rng *rand.Rand, from, to int64) *memtable.Table {
	t := memtable.New()
	for s := range 5 {
		ref := storage.SeriesRef(0)
		for at := from + rng.Int64N(500); at < to; at += 1 + rng.Int64N(20) {
			if ref == 0 {
				ref = t.Add(labels.FromStrings("s", fmt.Sprint(s)))
			}
			t.Append(ref, memtable.Sample{T: at, V: float64(at)})
		}
	}
	if err := t.Commit(); err != nil {
		panic(err)
	}
	return t
}

// Any sequence of Next and Seek calls returns the same results as TSDB's querier, which reads every
// chunk.
func TestSelectMatchesTSDB(t *testing.T) {
	for seed := range uint64(100) {
		rng := rand.New(rand.NewPCG(seed, 0))
		mint, maxt := rng.Int64N(6000), 6000+rng.Int64N(20000)
		deleted := tombstones.Intervals{}
		for range rng.IntN(4) {
			at := rng.Int64N(20000)
			deleted = deleted.Add(tombstones.Interval{Mint: at, Maxt: at + rng.Int64N(4000)})
		}
		var sets []*sourceSet
		var queriers []storage.Querier
		all := labels.MustNewMatcher(labels.MatchRegexp, "s", ".+")
		for from := int64(0); from < 20000; {
			to := from + 500 + rng.Int64N(12000)
			samples := randomTable(rng, from, to)
			r := samples.Reader(0, 1<<40)
			from = to - rng.Int64N(2)*300 // Make some of the sources overlap.
			q, err := tsdb.NewBlockQuerier(r, mint, maxt)
			require.NoError(t, err)
			queriers = append(queriers, q)
			s := &Source{Held: int(seed % 2 * 64), Gone: func(storage.SeriesRef, labels.Labels) (tombstones.Intervals, error) { return deleted, nil }}
			s.MinTime, s.MaxTime = samples.Bounds()
			s.Index, err = r.Index()
			require.NoError(t, err)
			s.Chunks, err = r.Chunks()
			require.NoError(t, err)
			sets = append(sets, s.find(t.Context(), mint, maxt, false, all))
		}
		got := mergeSets(&trimSet{mint: mint, maxt: maxt, onError: func(err error) error { return err }}, sets)
		want := storage.NewMergeQuerier(queriers, nil, storage.ChainedSeriesMerge).Select(t.Context(), true, nil, all)
		var it chunkenc.Iterator
		for want.Next() {
			require.True(t, got.Next(), "seed %d", seed)
			require.Equal(t, want.At().Labels(), got.At().Labels())
			it = got.At().Iterator(it)
			plain := &tsdb.DeletedIterator{Iter: want.At().Iterator(nil), Intervals: deleted}
			for vt, at := chunkenc.ValFloat, mint; vt != chunkenc.ValNone; {
				if rng.IntN(3) == 0 {
					at += rng.Int64N(3000)
					vt = plain.Seek(at)
					require.Equal(t, vt, it.Seek(at), "seed %d, seek %d", seed, at)
				} else {
					vt = plain.Next()
					require.Equal(t, vt, it.Next(), "seed %d, after %d", seed, at)
				}
				if vt != chunkenc.ValNone {
					var v float64
					at, v = plain.At()
					gotT, gotV := it.At()
					require.Equal(t, []any{at, v}, []any{gotT, gotV}, "seed %d", seed)
				}
			}
			require.NoError(t, it.Err())
		}
		require.False(t, got.Next())
		require.NoError(t, got.Err())
	}
}

// A query for the newest sample returns the last sample that a full query finds in the range.
func TestNewest(t *testing.T) {
	onError := func(err error) error { return err }
	all := labels.MustNewMatcher(labels.MatchRegexp, "s", ".+")
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 5))
		mint := rng.Int64N(20000)
		maxt := mint + rng.Int64N(3000)
		deleted := tombstones.Intervals{}.Add(tombstones.Interval{Mint: maxt - rng.Int64N(300), Maxt: maxt + rng.Int64N(300) - 200})
		var every, newest []*sourceSet
		for from := int64(0); from < 20000; {
			to := from + 500 + rng.Int64N(12000)
			samples := randomTable(rng, from, to)
			r := samples.Reader(0, 1<<40)
			from = to - rng.Int64N(2)*300 // Make some of the sources overlap.
			s := &Source{Held: int(seed % 2 * 64), Rank: uint64(rng.IntN(30) / 29)}
			if seed%3 == 0 {
				s.Gone = func(storage.SeriesRef, labels.Labels) (tombstones.Intervals, error) { return deleted, nil }
			}
			var err error
			s.MinTime, s.MaxTime = samples.Bounds()
			s.Index, err = r.Index()
			require.NoError(t, err)
			s.Chunks, err = r.Chunks()
			require.NoError(t, err)
			every, newest = append(every, s.find(t.Context(), mint, maxt, false, all)), append(newest, s.find(t.Context(), mint, maxt, true, all))
		}
		found := func(set storage.SeriesSet) map[string]string {
			out := map[string]string{}
			var it chunkenc.Iterator
			for set.Next() {
				it = set.At().Iterator(it)
				for vt := it.Next(); vt != chunkenc.ValNone; vt = it.Next() {
					at, v := it.At()
					out[set.At().Labels().String()] = fmt.Sprint(vt, at, v)
				}
				require.NoError(t, it.Err())
				require.Equal(t, chunkenc.ValNone, set.At().Iterator(it).Seek(maxt+1))
			}
			require.NoError(t, set.Err())
			return out
		}
		want := found(mergeSets(&trimSet{mint: mint, maxt: maxt, onError: onError}, every))
		require.Equal(t, want, found(mergeSets(&trimSet{mint: mint, maxt: maxt, newest: true, onError: onError}, newest)), "seed %d", seed)
	}
}
