// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
)

// Views of any age keep their samples, whatever is committed meanwhile: new series, late samples,
// histograms and start timestamps.
func TestViewsKeepTheirVersion(t *testing.T) {
	type openView struct {
		*View
		want []string
	}
	for seed := range uint64(4) {
		rng := rand.New(rand.NewPCG(seed, 1))
		m := New()
		var refs []storage.SeriesRef
		var open []openView
		// Each series gets each timestamp at most once, and half of the series get them in order.
		var unused [][]int
		for range 300 {
			if len(refs) == 0 || rng.IntN(40) == 0 {
				times := rng.Perm(1000)
				if rng.IntN(2) == 0 {
					slices.Sort(times)
				}
				refs, unused = append(refs, m.Add(name(len(refs)))), append(unused, times)
			}
			for i, ref := range refs {
				for range rng.IntN(3) {
					m.Append(ref, sampleOfKind(i, int64(unused[i][0])))
					unused[i] = unused[i][1:]
				}
			}
			require.NoError(t, m.Commit())
			for rng.IntN(4) == 0 {
				open = append(open, openView{viewAll(m), read(t, all(m))})
			}
			for len(open) > 0 && rng.IntN(5) == 0 {
				i := rng.IntN(len(open))
				require.Equal(t, open[i].want, read(t, open[i]), "seed %d", seed)
				open[i].Close()
				open = slices.Delete(open, i, i+1)
			}
		}
		for _, v := range open {
			require.Equal(t, v.want, read(t, v), "seed %d", seed)
			v.Close()
		}
		require.Zero(t, m.Usage().Views)
	}
}

func sampleOfKind(kind int, at int64) Sample {
	switch kind % 3 {
	case 1:
		spans := []histogram.Span{{Offset: int32(at % 7), Length: 1}}
		return Sample{T: at, H: &histogram.Histogram{Sum: float64(at), Count: 1, PositiveSpans: spans, PositiveBuckets: []int64{1}}}
	case 2:
		return Sample{ST: at / 50, T: at, V: float64(at)}
	}
	return Sample{T: at, V: float64(at)}
}

// A query that is open during one more scrape costs nothing, and a longer one is accounted for.
func TestViewMemory(t *testing.T) {
	m := New()
	ref := m.Add(name(1))
	scrape := func(at int64) {
		m.AppendFloat(ref, at, 1)
		require.NoError(t, m.Commit())
	}
	scrape(1)
	v := viewAll(m)
	scrape(2)
	require.Zero(t, m.Usage().Views)
	scrape(3)
	require.Positive(t, m.Usage().Views)
	v.Close()
	require.Zero(t, m.Usage().Views)
}
