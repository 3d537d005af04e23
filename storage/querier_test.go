// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"fmt"
	"math"
	"sync"
	"testing"

	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// Several goroutines can read the same series concurrently, while samples are appended.
func TestSharedSeries(t *testing.T) {
	x := openManual(t)
	for i := range 5 {
		x.fill(fmt.Sprint("a", i), base, 200)
	}
	x.freezeFlush()
	for i := range 5 {
		x.fill(fmt.Sprint("a", i), base+200*60_000, 100)
		x.add(fmt.Sprint("a", i), base+150*60_000+1, 7) // Out of order.
	}
	x.delete("a1", base+10*60_000, base+20*60_000)
	q, err := x.Querier(math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	defer q.Close()
	set := q.Select(t.Context(), true, nil, named("a.")...)
	var readers sync.WaitGroup
	for set.Next() {
		s, ok := set.At().(seriesutil.SharedSeries)
		require.True(t, ok)
		want := samplesOf(s)
		for range 7 {
			readers.Go(func() {
				if got := samplesOf(s); fmt.Sprint(got) != fmt.Sprint(want) {
					t.Errorf("%s: got %v, want %v", s.Labels(), got, want)
				}
			})
		}
	}
	require.NoError(t, set.Err())
	x.fill("a0", base+300*60_000, 50)
	readers.Wait()
}

func samplesOf(s promstorage.Series) (all [][2]float64) {
	it := s.Iterator(nil)
	for vt := it.Next(); vt != chunkenc.ValNone; vt = it.Next() {
		at, v := it.At()
		all = append(all, [2]float64{float64(at), v})
	}
	return all
}
