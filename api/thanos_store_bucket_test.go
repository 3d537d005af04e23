// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"log/slog"
	"math"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/storepb"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/store"
)

// uploadSeries uploads a block with one series at the start of 1970, and returns its catalog.
func uploadSeries(t *testing.T, b objstore.Bucket, ls labels.Labels, samples int) bucket.Catalog {
	logger := slog.New(slog.DiscardHandler)
	dir, err := tsdb.CreateBlock([]storage.Series{storage.NewListSeries(ls, chunks.GenerateSamples(1, samples))}, t.TempDir(), 0, logger)
	require.NoError(t, err)
	block, err := tsdb.OpenBlock(logger, dir, nil, nil)
	require.NoError(t, err)
	m := block.Meta()
	require.NoError(t, block.Close())
	uploaded, err := bucket.Upload(t.Context(), b, dir, bucket.Meta{BlockMeta: m}, m.MaxTime)
	require.NoError(t, err)
	var entry bucket.Block
	entry.ULID, entry.MinTime, entry.MaxTime = uploaded.ULID, m.MinTime, m.MaxTime
	entry.Sizes, err = uploaded.Sizes(t.Context(), b)
	require.NoError(t, err)
	return bucket.Catalog{Kept: m.MaxTime, Cutoff: m.MaxTime, Blocks: []bucket.Block{entry}}
}

func newInstanceWithBucket(t *testing.T, b objstore.Bucket, uploaded bucket.Catalog) *instance {
	st, err := store.Open(store.Options{Bucket: b, Dir: t.TempDir(), Bytes: 16 << 20, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, st.Close()) })
	return newInstance(t, func(c *api.Config) {
		c.Exact = &store.Samples{
			SampleAndChunkQueryable: c.Exact, Store: st, Exact: true,
			Catalog: func() (bucket.Catalog, error) { return uploaded, nil },
		}
	})
}

func TestStoreAPILabelsIncludeBucket(t *testing.T) {
	b := objstore.NewInMemBucket()
	uploaded := uploadSeries(t, b, labels.FromStrings("__name__", "archived", "rack", "1"), 3)
	connect := func(b objstore.Bucket) storepb.StoreClient {
		i := newInstanceWithBucket(t, b, uploaded)
		i.write(t, "recent", 1)
		conn, _ := i.dial(t, false)
		return storepb.NewStoreClient(conn)
	}
	client, ctx := connect(b), callContext(t)
	names, err := client.LabelNames(ctx, &storepb.LabelNamesRequest{End: math.MaxInt64})
	require.NoError(t, err)
	require.Equal(t, []string{"__name__", "dc", "job", "rack"}, names.GetNames())
	metrics := func(start, limit int64) []string {
		values, err := client.LabelValues(ctx, &storepb.LabelValuesRequest{Label: "__name__", Start: start, End: math.MaxInt64, Limit: limit})
		require.NoError(t, err)
		return values.GetValues()
	}
	require.Equal(t, []string{"archived", "recent"}, metrics(0, 0))
	require.Equal(t, []string{"archived"}, metrics(0, 1))
	require.Equal(t, []string{"recent"}, metrics(uploaded.Cutoff+(5*time.Minute).Milliseconds(), 0))

	_, err = connect(objstore.NewInMemBucket()).LabelNames(ctx, &storepb.LabelNamesRequest{End: math.MaxInt64})
	require.Error(t, err, "an unreadable block must not give a partial result")
}
