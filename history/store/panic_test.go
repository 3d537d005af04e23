// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"
	"io"
	"math"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/storage/querier"
)

// Each block is opened on a goroutine of its own, where a panic would crash the process.
func TestPanicInABlockReachesTheCaller(t *testing.T) {
	f := newFixture(t, 3000, nil)
	f.add(bucket.Block{Owner: bucket.Own}, run(0, 3000, 1))
	q := f.samples.Store.Querier(f.catalog, 0, math.MaxInt64, false).(*bucketQuerier)
	defer q.Close()
	require.PanicsWithError(t, "unexpected error: bad index", func() {
		_, _ = q.each(t.Context(), 0, math.MaxInt64, true, func(int, *reader, *querier.Source) error { panic("bad index") })
	})
}

type panickingBucket struct{ objstore.Bucket }

func (panickingBucket) GetRange(context.Context, string, int64, int64) (io.ReadCloser, error) {
	panic("bad response")
}

func TestPanicOfTheBucketClientFailsOnlyTheRead(t *testing.T) {
	f := newFixture(t, 3000, nil)
	f.add(bucket.Block{Owner: bucket.Own}, run(0, 3000, 1))
	f.bucket.Bucket = panickingBucket{f.bucket.Bucket}
	q := f.samples.Store.Querier(f.catalog, 0, math.MaxInt64, true)
	defer q.Close()
	set := q.Select(t.Context(), true, nil, everything)
	require.False(t, set.Next())
	require.ErrorContains(t, set.Err(), "bad response")
}
