// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"errors"
	"testing"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// probedSeries counts the calls of its iterators' Err and AtT methods. Its iterators end with err.
type probedSeries struct {
	storage.Series
	calls *int
	err   error
}

func (s probedSeries) Iterator(chunkenc.Iterator) chunkenc.Iterator {
	return probedIterator{s.Series.Iterator(nil), s}
}

type probedIterator struct {
	chunkenc.Iterator
	series probedSeries
}

func (it probedIterator) Err() error {
	*it.series.calls++
	return it.series.err
}

func (it probedIterator) AtT() int64 {
	*it.series.calls++
	return it.Iterator.AtT()
}

type probedSet struct {
	storage.SeriesSet
	calls *int
	err   error
}

func (s probedSet) At() storage.Series { return probedSeries{s.SeriesSet.At(), s.calls, s.err} }

// A restore merges hundreds of consecutive blocks.
func TestOverlayOfManySets(t *testing.T) {
	const sets, perSet, broken = 256, 50, 200
	merge := func(failure error) (samples, calls int, _ error) {
		all := make([]storage.SeriesSet, sets)
		for i := range int64(sets) {
			source := constantSource(t, i*perSet, (i+1)*perSet, 1, 1, "a")
			set := probedSet{SeriesSet: querierFrom(0, source).Select(t.Context(), true, nil, anySeries), calls: &calls}
			if i == broken {
				set.err = failure
			}
			all[i] = set
		}
		merged := seriesutil.MergeSets(Overlay, all...)
		require.True(t, merged.Next())
		it := merged.At().Iterator(nil)
		for it.Next() != chunkenc.ValNone {
			samples++
		}
		err := it.Err()
		return samples, calls, err
	}

	samples, calls, err := merge(nil)
	require.NoError(t, err)
	require.Equal(t, sets*perSet, samples)
	// Each of the eight levels of the tree reads up to five timestamps.
	require.LessOrEqual(t, calls/samples, 8*5, "the work per sample must not grow linearly with the sets")

	failure := errors.New("corrupt chunk")
	samples, _, err = merge(failure)
	require.ErrorIs(t, err, failure)
	require.Equal(t, (broken+1)*perSet, samples, "the iterator must not skip the error")
}
