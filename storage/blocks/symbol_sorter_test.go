// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/memory"
)

// The result does not depend on the buffer, so nodes with different memory export the same block.
func TestSymbolSorter(t *testing.T) {
	series, want := randomSeries(2000)
	for _, runBytes := range []int64{1, 1000, 100_000, 1 << 30} {
		dir := t.TempDir()
		s := newSymbolSorter(filepath.Join(dir, "runs"), runBytes)
		for _, ls := range append(slices.Clone(series), labels.FromStrings("unused", "")) {
			ls.Range(func(l labels.Label) {
				require.NoError(t, s.add(l.Name))
				require.NoError(t, s.add(l.Value))
			})
		}
		var got []string
		require.NoError(t, s.each(t.Context(), func(symbol string) error {
			got = append(got, symbol)
			return nil
		}))
		require.Equal(t, want, got, "runs of %d bytes", runBytes)
		require.NoError(t, s.close())
		left, err := os.ReadDir(dir)
		require.NoError(t, err)
		require.Empty(t, left)
	}
}

// uniqueSeries generates n series, each with a label value of its own. It calls atEnd after the last.
type uniqueSeries struct {
	storage.SeriesSet
	n, i  int
	atEnd func()
}

func (s *uniqueSeries) Next() bool {
	s.i++
	if s.i > s.n {
		s.atEnd()
	}
	return s.i <= s.n
}

func (s *uniqueSeries) At() storage.Series {
	ls := labels.FromStrings("__name__", "requests_total", "request", fmt.Sprintf("%064d", s.i))
	return storage.NewListSeries(ls, chunks.GenerateSamples(0, 1))
}

// A backup has no memory reservation, so Write must not need more memory for more series.
func TestWriteMemory(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(256 << 20))
	liveHeap := func() int64 {
		runtime.GC()
		bytes, _ := memory.Live()
		return bytes
	}
	const n = 200_000
	before, peak := liveHeap(), int64(0)
	m, err := Write(t.Context(), filepath.Join(t.TempDir(), "block"), tsdb.BlockMeta{MaxTime: 1}, func() storage.SeriesSet {
		return &uniqueSeries{SeriesSet: storage.EmptySeriesSet(), n: n, atEnd: func() { peak = max(peak, liveHeap()) }}
	})
	require.NoError(t, err)
	require.EqualValues(t, n, m.Stats.NumSeries)
	require.Less(t, peak-before, int64(8<<20))
}
