// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"fmt"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage"
)

// Each sample keeps its labels when a first scrape is split, whatever the order of the samples.
func TestNewSeriesAreSplitWithTheirLabels(t *testing.T) {
	const series = 2*MaxSeries + 7
	for _, reversed := range []bool{false, true} {
		e := &Append{}
		for i := range series + 1 {
			ref := chunks.HeadSeriesRef(i)
			e.Series = append(e.Series, record.RefSeries{Ref: ref, Labels: labels.FromStrings("n", fmt.Sprint(i))})
			if i != 5 { // Its sample was rejected.
				e.Fresh.Add(ref, storage.Sample{T: 1, V: float64(i)})
			}
		}
		if reversed {
			slices.Reverse(e.Fresh.Floats)
		}
		var sizes []int
		values := map[float64]bool{}
		for _, part := range e.Split() {
			var decoded Append
			_, payload, err := Open(part.Encode())
			require.NoError(t, err)
			require.NoError(t, decoded.Decode(payload))
			sizes = append(sizes, len(decoded.Series))
			for ref, x := range decoded.Fresh.All() {
				require.Equal(t, fmt.Sprint(x.V), decoded.Series[ref].Labels.Get("n"))
				values[x.V] = true
			}
		}
		require.Equal(t, []int{MaxSeries, MaxSeries, 7}, sizes)
		require.Len(t, values, series)
	}
}
