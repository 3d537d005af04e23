// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/progress"
)

// Count returns how many samples a cluster without local storage would serve from the blocks of c,
// in the closed range and for the series that match any selector.
func (s *Store) Count(ctx context.Context, c bucket.Catalog, mint, maxt int64, selectors [][]*labels.Matcher) (n int64, err error) {
	c.Kept = math.MaxInt64
	all := &Samples{SampleAndChunkQueryable: noSamples{}, Store: s, Exact: true, Catalog: func() (bucket.Catalog, error) { return c, nil }}
	q, err := all.Querier(mint, maxt)
	if err != nil {
		return 0, err
	}
	var sets []storage.SeriesSet
	for _, matchers := range selectors {
		sets = append(sets, q.Select(ctx, true, nil, slices.Clone(matchers)...))
	}
	set := storage.NewMergeSeriesSet(sets, 0, func(same ...storage.Series) storage.Series { return same[0] })
	for err == nil && set.Next() {
		it := set.At().Iterator(nil)
		for it.Next() != chunkenc.ValNone {
			n++
		}
		err = it.Err()
		progress.Tick(ctx)
	}
	return n, errors.Join(err, set.Err(), q.Close())
}

type noSamples struct{}

func (noSamples) Querier(_, _ int64) (storage.Querier, error) { return storage.NoopQuerier(), nil }

func (noSamples) ChunkQuerier(_, _ int64) (storage.ChunkQuerier, error) {
	return storage.NoopChunkedQuerier(), nil
}
