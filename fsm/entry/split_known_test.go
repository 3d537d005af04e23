// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"testing"

	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/stretchr/testify/require"
)

func TestKnownSeriesFillTheirEntries(t *testing.T) {
	for perSeries, want := range map[int][]int{
		1:              {MaxSamples, MaxSamples, 1},
		3:              {MaxSamples - 1, MaxSamples - 1, 3},
		MaxSamples + 1: {MaxSamples + 1, MaxSamples},
	} {
		var e Append
		for i := range 2*MaxSamples + 1 {
			e.Known.Floats = append(e.Known.Floats, record.RefSample{Ref: chunks.HeadSeriesRef(i / perSeries), T: int64(i)})
		}
		var sizes []int
		var all []record.RefSample
		for _, part := range e.Split() {
			sizes, all = append(sizes, part.Len()), append(all, part.Known.Floats...)
		}
		require.Equal(t, want, sizes)
		require.Equal(t, e.Known.Floats, all)
	}
}
