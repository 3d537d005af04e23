// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/stretchr/testify/require"
)

// randomSeries returns n sorted label sets and their symbols. The labels range from constant to
// unique, and some are rare, long, or have a value that is also a name.
func randomSeries(n int) (series []labels.Labels, symbols []string) {
	rng := rand.New(rand.NewPCG(uint64(n), 1))
	seen := map[string]bool{"": true, "unused": true}
	for i := range n {
		m := map[string]string{
			"__name__": fmt.Sprint("metric_", i%60), "job": "job",
			"pod": fmt.Sprint("pod-", i/60), "request": fmt.Sprintf("%016x", rng.Uint64()),
		}
		if rng.IntN(20) == 0 {
			m[fmt.Sprint("Rare", rng.IntN(30))] = strings.Repeat("é", 1+rng.IntN(200))
		}
		for name, value := range m {
			seen[name], seen[value] = true, true
		}
		series = append(series, labels.FromMap(m))
	}
	slices.SortFunc(series, labels.Compare)
	return series, slices.Sorted(maps.Keys(seen))
}

func fillIndex(tb testing.TB, w tsdb.IndexWriter, series []labels.Labels, symbols []string, chunksOf func(int) []chunks.Meta) {
	for _, s := range symbols {
		if err := w.AddSymbol(s); err != nil {
			tb.Fatal(err)
		}
	}
	for i, ls := range series {
		if err := w.AddSeries(storage.SeriesRef(i), ls, chunksOf(i)...); err != nil {
			tb.Fatal(err)
		}
	}
}

func noChunks(int) []chunks.Meta { return nil }

func readFiles(t *testing.T, dir string) map[string][]byte {
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	files := map[string][]byte{}
	for _, e := range entries {
		files[e.Name()], err = os.ReadFile(filepath.Join(dir, e.Name()))
		require.NoError(t, err)
	}
	return files
}

// The index and the chunk segments are identical to those of TSDB's writers, regardless of how the
// postings are divided into runs.
func TestWritersMatchTSDB(t *testing.T) {
	for _, c := range []struct {
		series, runPostings int
		segmentSize         int64
	}{{1, defaultRunPostings, 100}, {7, 1, 1500}, {2000, 500, 100_000}, {2000, defaultRunPostings, minSegment}} {
		series, symbols := randomSeries(c.series)
		fill := func(iw tsdb.IndexWriter, cw tsdb.ChunkWriter) {
			fillIndex(t, iw, series, symbols, func(i int) (cs []chunks.Meta) {
				for j := range int64(1 + (i+2)%3) {
					cs = append(cs, chunkOf(t, 200*j-300, int64(1+(i+119)*7%120)))
				}
				require.NoError(t, cw.WriteChunks(cs...))
				return cs
			})
			require.NoError(t, cw.Close())
		}
		wantDir, gotDir := t.TempDir(), t.TempDir()
		tsdbIndex, err := index.NewWriter(t.Context(), filepath.Join(wantDir, indexName))
		require.NoError(t, err)
		tsdbChunks, err := chunks.NewWriter(wantDir, chunks.WithSegmentSize(c.segmentSize))
		require.NoError(t, err)
		fill(tsdbIndex, tsdbChunks)
		require.NoError(t, tsdbIndex.Close())

		iw, err := newIndexWriter(filepath.Join(gotDir, indexName))
		require.NoError(t, err)
		iw.postings.runPostings = c.runPostings
		cw, err := newSegmentWriter(gotDir, c.segmentSize)
		require.NoError(t, err)
		fill(iw, cw)
		require.NoError(t, iw.finish(t.Context()))
		require.NoError(t, iw.Close())

		want, got := readFiles(t, wantDir), readFiles(t, gotDir)
		require.Equal(t, slices.Sorted(maps.Keys(want)), slices.Sorted(maps.Keys(got)))
		for name := range want {
			require.True(t, bytes.Equal(want[name], got[name]), "%+v: %s differs", c, name)
		}
	}
}

// Input that would produce a corrupt index is rejected.
func TestIndexWriterRejectsInvalidInput(t *testing.T) {
	add := func(ls labels.Labels, cs ...chunks.Meta) func(*indexWriter) error {
		return func(w *indexWriter) error { return w.AddSeries(1, ls, cs...) }
	}
	valid := labels.FromStrings("d", "d")
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	for name, call := range map[string]func(*indexWriter) error{
		"late symbol":        func(w *indexWriter) error { return w.AddSymbol("z") },
		"repeated series":    add(labels.FromStrings("b", "b")),
		"first symbol":       add(labels.FromStrings("d", "a")),
		"middle symbol":      add(labels.FromStrings("c", "d")),
		"last symbol":        add(labels.FromStrings("d", "e")),
		"duplicate label":    add(labels.FromStrings("d", "d", "d", "d")),
		"overlapping chunks": add(valid, chunks.Meta{MaxTime: 5}, chunks.Meta{MinTime: 5, MaxTime: 6}),
		"inverted chunk":     add(valid, chunks.Meta{MinTime: 1}),
		"unsorted chunks":    add(valid, chunks.Meta{Ref: 9}, chunks.Meta{Ref: 8, MinTime: 1, MaxTime: 1}),
		"canceled":           func(w *indexWriter) error { return w.finish(canceled) },
	} {
		w, err := newIndexWriter(filepath.Join(t.TempDir(), indexName))
		require.NoError(t, err)
		fillIndex(t, w, []labels.Labels{labels.FromStrings("b", "b")}, []string{"b", "d"}, noChunks)
		require.Error(t, call(w), name)
		require.NoError(t, w.Close())
	}
}

// The memory of the writer does not grow with the number of series and symbols.
func TestIndexWriterMemory(t *testing.T) {
	liveHeap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	const n = 200_000
	before := liveHeap()
	w, err := newIndexWriter(filepath.Join(t.TempDir(), indexName))
	require.NoError(t, err)
	defer w.Close()
	for i := range n {
		require.NoError(t, w.AddSymbol(fmt.Sprintf("%08d", i)))
	}
	require.NoError(t, w.AddSymbol("id"))
	for i := range n {
		require.NoError(t, w.AddSeries(0, labels.FromStrings("id", fmt.Sprintf("%08d", i))))
	}
	require.Less(t, liveHeap()-before, int64(4<<20))
}

func BenchmarkIndexWriter(b *testing.B) {
	series, symbols := randomSeries(300_000)
	b.Run("own", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			w, err := newIndexWriter(filepath.Join(b.TempDir(), indexName))
			require.NoError(b, err)
			fillIndex(b, w, series, symbols, noChunks)
			require.NoError(b, w.finish(b.Context()))
			require.NoError(b, w.Close())
		}
	})
	b.Run("tsdb", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			w, err := index.NewWriter(b.Context(), filepath.Join(b.TempDir(), indexName))
			require.NoError(b, err)
			fillIndex(b, w, series, symbols, noChunks)
			require.NoError(b, w.Close())
		}
	})
}
