// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote/otlptranslator/prometheusremotewrite"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pmetric"
)

// lastHistogram is an appender that keeps the translator's last histogram.
type lastHistogram struct {
	storage.AppenderV2
	h *histogram.Histogram
}

func (a *lastHistogram) Append(
	_ storage.SeriesRef, _ labels.Labels, _, _ int64, _ float64, h *histogram.Histogram, _ *histogram.FloatHistogram, _ storage.AppendV2Options,
) (storage.SeriesRef, error) {
	a.h = h
	return 0, nil
}

func TestBucketsMatchTranslator(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 0))
	for range 2000 {
		md := pmetric.NewMetrics()
		m := md.ResourceMetrics().AppendEmpty().ScopeMetrics().AppendEmpty().Metrics().AppendEmpty()
		m.SetName("h")
		m.SetEmptyExponentialHistogram().SetAggregationTemporality(pmetric.AggregationTemporalityCumulative)
		p := m.ExponentialHistogram().DataPoints().AppendEmpty()
		p.SetScale(random.Int32N(13) - 4)
		p.Positive().SetOffset([]int32{0, -7, 300, math.MinInt32, math.MaxInt32 - 3}[random.IntN(5)])
		for range 1 + random.IntN(20) {
			p.Positive().BucketCounts().Append([]uint64{0, 0, 0, 1, random.Uint64()}[random.IntN(5)])
		}
		var want lastHistogram
		_, err := prometheusremotewrite.NewPrometheusConverter(&want).FromMetrics(t.Context(), md, prometheusremotewrite.Settings{})
		require.NoError(t, err)
		got := takeBuckets(p.Positive(), p.Scale())
		require.Equal(t, want.h.PositiveSpans, got.spans)
		require.Equal(t, want.h.PositiveBuckets, got.deltas)
	}
}
