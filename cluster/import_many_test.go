// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

func TestImportOfManyBlocks(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startWithCutoff(t, entry.Settings{})
		dir, written := t.TempDir(), 0
		write := func(from int64, value float64) {
			written++
			id := ulid.MustNew(uint64(written), nil)
			series := promql.NewStorageSeries(promql.Series{
				Metric: labels.FromStrings("__name__", "m", "i", "0"),
				Floats: []promql.FPoint{{T: from, F: value}, {T: from + 1, F: value}},
			})
			_, err := blocks.Write(t.Context(), filepath.Join(dir, id.String()), tsdb.BlockMeta{ULID: id, MinTime: from, MaxTime: from + 2},
				func() storage.SeriesSet { return &oneSeries{SeriesSet: storage.EmptySeriesSet(), series: series} })
			require.NoError(t, err)
		}
		const count, start = compaction.MaxNewBlocks / 2, 1_000_009 // The first sample has expired.
		for i := range int64(count + 1) {
			write(start+2*i, 1)
			write(start+2*i, 2)
		}
		r, err := n.Import(t.Context(), imports.Options{Dedup: imports.DedupNever}, packDir(t, dir))
		require.NoError(t, err)
		require.Len(t, r.Blocks, written)
		require.EqualValues(t, 2, r.Expired)
		require.Equal(t, slices.Repeat([]float64{1}, written-1), n.values(0), "the earlier block wins")
		installed, err := filepath.Glob(filepath.Join(n.cfg.Dir, "imports", "*", "*", "index"))
		require.NoError(t, err)
		require.Len(t, installed, 4)
	})
}

type oneSeries struct {
	storage.SeriesSet
	series storage.Series
	calls  int
}

func (s *oneSeries) Next() bool         { s.calls++; return s.calls == 1 }
func (s *oneSeries) At() storage.Series { return s.series }
