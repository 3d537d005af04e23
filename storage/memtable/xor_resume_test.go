// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"bytes"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

// A series that is saved and loaded at any sample continues as if it had stayed in memory.
func TestLoadedChunkContinues(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	steps := []int64{1, 2, 1 << 13, 1<<13 + 1, 1<<13 + 2, 1<<16 + 1, 1<<16 + 2, 1<<19 + 1, 1<<19 + 2}
	for range 2000 {
		samples := make([]Sample, 2+rng.IntN(2*maxChunkSamples))
		at, step, v := rng.Int64N(1<<40)-1<<39, int64(1), 0.0
		for i := range samples {
			if rng.IntN(8) == 0 {
				step = steps[rng.IntN(1+rng.IntN(len(steps)))]
			}
			at, v = at+step, []float64{v, v, v + 1, float64(rng.IntN(1000)), math.Float64frombits(rng.Uint64())}[rng.IntN(5)]
			samples[i] = Sample{T: at, V: v}
		}
		appendAll := func(to *Table, samples []Sample) {
			for _, x := range samples {
				to.Append(1, x)
			}
			require.NoError(t, to.Commit())
		}
		saved := 1 + rng.IntN(len(samples)-1)
		original := New()
		original.Add(labels.FromStrings("a", "b"))
		appendAll(original, samples[:saved])
		mark := original.Mark()
		appendAll(original, samples[saved:])
		var file bytes.Buffer
		require.NoError(t, mark.Write(t.Context(), &file))

		loaded, err := ReadWithOptions(&file, int64(file.Len()), ReadOptions{})
		require.NoError(t, err)
		_, known := loaded.FloatAt(1, samples[saved-1].T)
		require.False(t, known)
		appendAll(loaded, samples[saved:])
		encoded := func(from *Table) (all [][]byte) {
			for _, c := range from.at(1).appendChunks(nil) {
				data := bytes.Clone(c.data)
				setSamples(data, c.n)
				all = append(all, data)
			}
			return all
		}
		require.Equal(t, encoded(original), encoded(loaded))
	}
}
