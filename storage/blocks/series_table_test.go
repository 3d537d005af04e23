// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/mem"
)

// makeBlocks returns n blocks of one Folder, each with one sample for each of the series.
func makeBlocks(t *testing.T, n int, series []labels.Labels) (out []*Block) {
	f, err := OpenFolder(t.TempDir(), tsdb.NewCompactorMetrics(nil), slog.New(slog.DiscardHandler), func() {},
		func() chunkenc.Encoding { return chunkenc.EncXOR })
	require.NoError(t, err)
	t.Cleanup(f.Close)
	table := mem.New()
	for _, ls := range series {
		table.AppendFloat(table.Add(ls), 1, 1)
	}
	require.NoError(t, table.Commit())
	for range n {
		b, err := f.Make(t.Context(), tsdb.BlockMeta{MaxTime: 2}, 1, 0, table.Reader(0, 1))
		require.NoError(t, err)
		t.Cleanup(b.Unpin)
		out = append(out, b)
	}
	return out
}

// A block returns the same labels regardless of how much memory its symbol offsets may use.
func TestSparseSymbolOffsets(t *testing.T) {
	series, symbols := randomSeries(500)
	limits := []int64{4 * int64(len(symbols)), 1000, 100}
	for i, b := range makeBlocks(t, len(limits), series) {
		b.series.maxBytes = limits[i]
		r, err := b.Index()
		require.NoError(t, err)
		require.LessOrEqual(t, 4*int64(len(b.series.symbols)-1), limits[i])
		name, value := index.AllPostingsKey()
		all, err := r.Postings(t.Context(), name, value)
		require.NoError(t, err)
		var got []labels.Labels
		for all.Next() {
			var ls labels.ScratchBuilder
			require.NoError(t, r.Series(all.At(), &ls, nil))
			got = append(got, ls.Labels())
		}
		require.NoError(t, r.Close())
		require.Equal(t, series, got)
	}
}

// Label caches do not accumulate when flushes follow each other quickly.
func TestLabelCachesAreBounded(t *testing.T) {
	series, _ := randomSeries(10)
	bs := makeBlocks(t, 2, series)
	for _, b := range bs {
		require.NoError(t, b.CacheLabels(t.Context(), series))
	}
	caches := &bs[0].folder.labelCaches
	require.Equal(t, series, caches.get(bs[0].Dir()).labels)
	caches.drop(bs[0].Dir())
	require.Nil(t, caches.get(bs[0].Dir()))
	require.Equal(t, series, caches.get(bs[1].Dir()).labels)

	for _, dir := range []string{"large", "newest"} {
		caches.add(&labelCache{dir: dir, refs: make([]uint32, maxOlderCachedSeries+1), expiry: time.NewTimer(labelCacheTTL)})
	}
	require.Equal(t, []*labelCache{caches.get("newest")}, caches.all)
}
