// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage"
)

// Wide histograms are spread over several entries, each of which keeps the priority of a scrape.
func TestSplitWideHistograms(t *testing.T) {
	const numSeries, buckets = 1000, 1000
	h := &histogram.Histogram{PositiveSpans: []histogram.Span{{Length: buckets}}, PositiveBuckets: make([]int64, buckets)}
	var e Append
	for ref := range chunks.HeadSeriesRef(numSeries) {
		e.Known.Add(ref, storage.Sample{T: 1, H: h})
	}
	require.True(t, IsExternalAppend(e.Encode()))
	e.Claim.Slot = ScrapeSlot{Target: 1, By: 1, Every: 1000}
	total := 0
	for _, part := range e.Split() {
		require.LessOrEqual(t, part.Len()*buckets, MaxSamples*bucketsPerSample)
		require.False(t, IsExternalAppend(part.Encode()))
		total += part.Len()
	}
	require.Equal(t, numSeries, total)
}
