// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// narrowLink shares its bandwidth among all downloads.
type narrowLink struct {
	objstore.Bucket
	bytesPerSecond int

	mu   sync.Mutex
	free time.Time // When the link has sent everything so far.
}

func (l *narrowLink) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	r, err := l.Bucket.GetRange(ctx, name, off, length)
	return linkReader{ctx, l, r}, err
}

type linkReader struct {
	ctx  context.Context
	link *narrowLink
	io.ReadCloser
}

func (r linkReader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p[:min(len(p), 8<<10)])
	r.link.mu.Lock()
	wait := max(time.Until(r.link.free), 0) + time.Duration(n)*time.Second/time.Duration(r.link.bytesPerSecond)
	r.link.free = time.Now().Add(wait)
	r.link.mu.Unlock()
	time.Sleep(wait)
	if r.ctx.Err() != nil {
		return 0, r.ctx.Err()
	}
	return n, err
}

// largeHeaders returns blocks whose index headers have about 1 MB each, in two tables.
func largeHeaders(t *testing.T, count int) (in objstore.Bucket, c bucket.Catalog) {
	var list []storage.Series
	for i := range 100 {
		id := fmt.Sprintf("%03d%s", i, strings.Repeat("x", 5000))
		list = append(list, storage.NewListSeries(labels.FromStrings("__name__", "m", "id", id), []chunks.Sample{sample{}}))
	}
	dir, in := filepath.Join(t.TempDir(), "block"), objstore.NewInMemBucket()
	m, err := blocks.Write(t.Context(), dir, tsdb.BlockMeta{MaxTime: span}, func() storage.SeriesSet { return &listSet{list: list, at: -1} })
	require.NoError(t, err)
	for i := range count {
		put, err := bucket.Upload(t.Context(), in, dir, bucket.Meta{BlockMeta: m}, int64(i))
		require.NoError(t, err)
		sizes, err := put.Sizes(t.Context(), in)
		require.NoError(t, err)
		c.Blocks = append(c.Blocks, bucket.Block{ULID: put.ULID, MaxTime: span, Sizes: sizes})
	}
	return in, c
}

// The headers are five times the cache, and take four query timeouts to download.
func TestRetriesOfALongQueryGetFurther(t *testing.T) {
	const count, cacheBytes, timeout = 40, 8 << 20, 2 * time.Minute
	in, c := largeHeaders(t, count)
	synctest.Test(t, func(t *testing.T) {
		link := &narrowLink{Bucket: in, bytesPerSecond: count * 1e6 / 4 / int(timeout/time.Second)}
		s := openStore(t, &flakyBucket{Bucket: link}, t.TempDir(), cacheBytes)
		defer s.Close()
		query := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			defer s.Tidy(c)
			return readLabelNames(ctx, s, c)
		}
		attempts := 1
		for ; query() != nil; attempts++ {
			require.Less(t, attempts, 12, "the query starts from zero")
		}
		t.Logf("%d attempts", attempts)
		require.Greater(t, attempts, 3)
		time.Sleep(idleTimeout)
		s.Tidy(c)
		require.LessOrEqual(t, s.usedBytes(), int64(cacheBytes))
	})
}

func TestSlowRequestsFinish(t *testing.T) {
	in, c := largeHeaders(t, 1)
	synctest.Test(t, func(t *testing.T) {
		s := openStore(t, &flakyBucket{Bucket: &narrowLink{Bucket: in, bytesPerSecond: 4 << 10}}, t.TempDir(), 1<<30)
		defer s.Close()
		tableBytes, err := s.TableBytes(t.Context(), c.Blocks[0])
		require.NoError(t, err)
		require.InEpsilon(t, 500_000, tableBytes, 0.01)
		require.NoError(t, readLabelNames(t.Context(), s, c))
	})
}
