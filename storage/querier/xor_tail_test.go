// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/memtable"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// After each append, a query of a recent range returns what was written, although it mostly decodes
// only the tail of the open chunk.
func TestTailsOfOpenChunks(t *testing.T) {
	type sample struct {
		t    int64
		bits uint64
	}
	ls, tails := labels.FromStrings("a", "b"), 0
	matcher := labels.MustNewMatcher(labels.MatchEqual, "a", "b")
	for seed := range uint64(100) {
		r, table, arena := rand.New(rand.NewPCG(seed, 2)), memtable.New(), &seriesutil.Arena{}
		ref, at := table.Add(ls), r.Int64N(1<<42)-1<<41
		var all []sample
		for it := randomChunk(t, r, 300).Iterator(nil); it.Next() != chunkenc.ValNone; {
			_, v := it.At()
			at += 15_000
			if seed%2 == 0 && r.IntN(4) == 0 {
				at += r.Int64N(1<<r.IntN(21)) - r.Int64N(100)
			}
			all = append(all, sample{at, math.Float64bits(v)})
			table.AppendFloat(ref, at, v)
			require.NoError(t, table.Commit())

			maxt := at - r.Int64N(1<<r.IntN(20)) + 100
			mint, newest := maxt-r.Int64N(1<<(12+r.IntN(9))), r.IntN(2) == 0
			var want, got []sample
			for _, x := range all {
				if mint <= x.t && x.t <= maxt {
					want = append(want, x)
				}
			}
			ctx := seriesutil.WithArena(t.Context(), arena)
			if newest {
				ctx, want = seriesutil.WithFlags(ctx, seriesutil.LatestOnly), want[max(0, len(want)-1):]
			}
			reader := table.Reader(mint, maxt)
			index, err := reader.Index()
			require.NoError(t, err)
			chunks, err := reader.Chunks()
			require.NoError(t, err)
			source := &Source{Index: index, Chunks: chunks, MinTime: all[0].t, MaxTime: at, Held: 8}
			q := &Querier{Sources: []*Source{source}, MinTime: mint, MaxTime: maxt, Note: func(err error) error { return err }}
			for set := q.Select(ctx, true, nil, matcher); set.Next(); {
				s := set.At().(*series)
				if _, ok := s.parts[0].chunks[0].Chunk.(*seriesutil.XORTail); ok {
					tails++
				}
				samples := s.Iterator(nil)
				for samples.Next() != chunkenc.ValNone {
					ts, f := samples.At()
					got = append(got, sample{ts, math.Float64bits(f)})
				}
				require.NoError(t, samples.Err())
			}
			require.Equal(t, want, got, "seed %d, %d samples, newest %t", seed, len(all), newest)
			arena.Reset()
		}
	}
	require.Greater(t, tails, 10_000)
}
