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
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/memtable"
)

// makeBlocks returns n blocks of one Folder, each with one sample for each of the series.
func makeBlocks(t *testing.T, n int, series []labels.Labels) (out []*Block) {
	f, err := OpenFolder(t.TempDir(), tsdb.NewCompactorMetrics(nil), slog.New(slog.DiscardHandler), func() {},
		func() chunkenc.Encoding { return chunkenc.EncXOR }, func(*Block) {})
	require.NoError(t, err)
	t.Cleanup(f.Close)
	table := memtable.New()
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
