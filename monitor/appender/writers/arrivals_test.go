// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package writers

import (
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	own "github.com/deucaliondb/deucalion/storage"
)

type onlySeries struct {
	storage.SeriesSet
	series storage.Series
}

func (s onlySeries) At() storage.Series { return s.series }

// A sample is visible from its first scrape on, even if a later scrape repeats it.
func TestArrivals(t *testing.T) {
	series := &storage.SeriesEntry{SampleIteratorFn: func(chunkenc.Iterator) chunkenc.Iterator {
		return &buffer{samples: []own.Sample{{T: 1}, {T: 10}, {T: 20}, {T: 30}}, at: -1}
	}}
	var a Arrivals
	a.Reset(Range{From: 2, To: 100}, 2*arrivalBytes) // This excludes the first and the last sample.
	for _, x := range []struct{ at, exposed int64 }{{40, 1}, {50, 10}, {60, 10}, {70, 20}, {80, 30}} {
		a.Record(x.at, []Sample{{Hash: labels.StableHash(series.Labels()), T: x.exposed}})
	}
	q := a.Querier(&storage.MockQuerier{SelectMockFunction: func(bool, *storage.SelectHints, ...*labels.Matcher) storage.SeriesSet {
		return onlySeries{series: series}
	}})
	for slot, want := range map[int64][]int64{39: {1, 30}, 50: {1, 10, 30}, 70: {1, 10, 20, 30}} {
		var got []int64
		it := q.Select(WithLateSlot(t.Context(), time.UnixMilli(slot)), false, nil).At().Iterator(nil)
		for it.Next() != chunkenc.ValNone {
			got = append(got, it.AtT())
		}
		require.Equal(t, want, got, slot)
	}
}
