// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"fmt"
	"math"
	"path/filepath"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/promql"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/blocks"
)

func TestImportChecksHistogramsLikeAWrite(t *testing.T) {
	for name, spoil := range map[string]func(*histogram.FloatHistogram){
		"NaN threshold":      func(h *histogram.FloatHistogram) { h.ZeroThreshold = math.NaN() },
		"infinite threshold": func(h *histogram.FloatHistogram) { h.ZeroThreshold = math.Inf(1) },
		"negative threshold": func(h *histogram.FloatHistogram) { h.ZeroThreshold = -1 },
		"negative bucket":    func(h *histogram.FloatHistogram) { h.PositiveBuckets[0] = -1 },
	} {
		for _, trusted := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " trusted: ", trusted), func(t *testing.T) {
				row := promql.Series{Metric: series("a"), Floats: []promql.FPoint{{T: base, F: 1}}}
				for i := range int64(4) {
					row.Histograms = append(row.Histograms, promql.HPoint{T: base + 1 + i, H: tsdbutil.GenerateTestGaugeFloatHistogram(i)})
				}
				spoil(row.Histograms[1].H)
				spoil(row.Histograms[2].H)
				dir := filepath.Join(t.TempDir(), "block")
				_, err := blocks.Write(t.Context(), dir, tsdb.BlockMeta{MinTime: base, MaxTime: base + 5}, func() promstorage.SeriesSet {
					return &singleSeries{SeriesSet: promstorage.EmptySeriesSet(), series: promql.NewStorageSeries(row)}
				})
				require.NoError(t, err)
				x := openManual(t)
				_, err = x.PrepareImport(t.Context(), dir, t.TempDir(), math.MaxInt64, trusted)
				require.ErrorIs(t, err, ErrImport)
				require.ErrorIs(t, err, ErrInvalidHistogram)
				require.ErrorContains(t, err, series("a").String())

				for _, want := range []uint64{2, 0} {
					dropped, err := DropInvalidHistograms(t.Context(), dir)
					require.NoError(t, err)
					require.Equal(t, want, dropped.Count)
				}
				p, err := x.PrepareImport(t.Context(), dir, t.TempDir(), math.MaxInt64, trusted)
				require.NoError(t, err)
				require.EqualValues(t, 3, p.Samples)
			})
		}
	}
}

type singleSeries struct {
	promstorage.SeriesSet
	series promstorage.Series
	calls  int
}

func (s *singleSeries) Next() bool {
	s.calls++
	return s.calls == 1
}

func (s *singleSeries) At() promstorage.Series { return s.series }
