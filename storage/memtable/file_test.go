// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
)

// writer appends random samples. Most are in-order floats; some are out of order or histograms.
type writer struct {
	*Table
	rng  *rand.Rand
	refs []storage.SeriesRef
	seen map[[2]int64]bool
}

func (w *writer) commit(t testing.TB, at int64) {
	t.Helper()
	if w.rng.IntN(10) == 0 {
		w.refs = append(w.refs, w.Add(name(len(w.refs))))
	}
	for _, ref := range w.refs {
		x := Sample{T: at*60_000 + w.rng.Int64N(1000), V: w.rng.Float64()}
		if w.rng.IntN(8) == 0 {
			x.T -= w.rng.Int64N(1e7)
		}
		if key := [2]int64{int64(ref), x.T}; w.seen[key] {
			continue
		} else {
			w.seen[key] = true
		}
		if ref%3 == 0 && w.rng.IntN(50) > 0 {
			n := w.rng.IntN(6)
			x.H = &histogram.Histogram{Sum: x.V, Count: 1, PositiveSpans: []histogram.Span{{Offset: int32(n), Length: 1}}, PositiveBuckets: []int64{1}}
		}
		w.Append(ref, x)
	}
	require.NoError(t, w.Commit())
}

// A memtable file contains exactly the samples present at the Mark, however many were appended
// before it was written. The Table read from the file accepts further appends.
func TestFileMatchesMark(t *testing.T) {
	rng := rand.New(rand.NewPCG(7, 8))
	for range 4 {
		w := &writer{Table: New(), rng: rng, seen: map[[2]int64]bool{}}
		for range 1 + rng.IntN(400) {
			w.refs = append(w.refs, w.Add(name(len(w.refs))))
		}
		at := int64(0)
		for range 4 {
			for range rng.IntN(150) {
				at++
				w.commit(t, at)
			}
			want, samples := read(t, all(w.Table)), w.Samples()
			parts := w.Partitions()
			m := w.Mark()
			require.Nil(t, w.Mark(), "only one Mark may exist at a time")
			for range rng.IntN(150) {
				at++
				w.commit(t, at)
			}
			var file bytes.Buffer
			require.NoError(t, m.Write(t.Context(), &file))
			m.Release()
			var refs []storage.SeriesRef
			back, err := ReadWithOptions(&file, int64(file.Len()), ReadOptions{})
			require.NoError(t, err)
			back.Share(func(ref storage.SeriesRef, ls labels.Labels) labels.Labels {
				refs = append(refs, ref)
				return ls
			})
			require.Equal(t, want, read(t, all(back)))
			require.Equal(t, samples, back.Samples())
			require.Equal(t, parts, back.Partitions())

			w = &writer{Table: back, rng: rng, refs: refs, seen: map[[2]int64]bool{}}
		}
	}
}

func FuzzRead(f *testing.F) {
	w := &writer{Table: New(), rng: rand.New(rand.NewPCG(9, 10)), seen: map[[2]int64]bool{}}
	for at := range int64(200) {
		w.commit(f, at)
	}
	var file bytes.Buffer
	require.NoError(f, w.Mark().Write(f.Context(), &file))
	f.Add(file.Bytes())
	f.Fuzz(func(t *testing.T, b []byte) {
		if back, err := ReadWithOptions(bytes.NewReader(b), int64(len(b)), ReadOptions{}); err == nil {
			back.Partitions()
		}
	})
}
