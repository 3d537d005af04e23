// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"math"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
)

// Unlike a chunk that a query has encoded, a stored histogram chunk can end with a stale marker.
func TestRecodeKeepsStaleMarkers(t *testing.T) {
	for _, hint := range []histogram.CounterResetHint{histogram.UnknownCounterReset, histogram.GaugeType} {
		for _, stored := range []chunkenc.Chunk{chunkenc.NewHistogramSTChunk(), chunkenc.NewFloatHistogramSTChunk()} {
			app, err := stored.Appender()
			require.NoError(t, err)
			for i, sum := range []float64{1, math.Float64frombits(value.StaleNaN)} {
				h := &histogram.Histogram{CounterResetHint: hint, Sum: sum}
				if stored.Encoding() == chunkenc.EncHistogramST {
					_, _, app, err = app.AppendHistogram(nil, 1, int64(10+i), h, true)
				} else {
					_, _, app, err = app.AppendFloatHistogram(nil, 1, int64(10+i), h.ToFloat(nil), true)
				}
				require.NoError(t, err)
			}
			recoded, err := recode(stored)
			require.NoError(t, err)
			require.True(t, IsCompatibleEncoding(recoded.Encoding()))
			require.Equal(t, 2, recoded.NumSamples())
		}
	}
}
