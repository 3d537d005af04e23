// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// outageBucket fails every request after failAfter, unless that is zero.
type outageBucket struct {
	objstore.Bucket
	failAfter atomic.Int64
}

func (b *outageBucket) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	if d := b.failAfter.Load(); d > 0 {
		timeutil.Sleep(ctx, time.Duration(d))
		return nil, io.ErrUnexpectedEOF
	}
	return b.Bucket.GetRange(ctx, name, off, length)
}

func (*outageBucket) IsObjNotFoundErr(error) bool { return false }

func readLabelNames(ctx context.Context, s *Store, c bucket.Catalog) error {
	q := s.Querier(c, 0, span, false)
	defer q.Close()
	_, _, err := q.LabelNames(ctx, nil)
	return err
}

func TestQueriesFailTogetherInAnOutage(t *testing.T) {
	f, known, _ := fill(t, 1)
	b := &outageBucket{Bucket: f.Bucket}
	f.Bucket = b
	synctest.Test(t, func(t *testing.T) {
		s := openStore(t, f, t.TempDir(), 1<<30)
		defer s.Close()
		timeToFail := func(c bucket.Catalog, queries int, failAfter time.Duration) time.Duration {
			b.failAfter.Store(int64(failAfter))
			start := time.Now()
			var wg sync.WaitGroup
			for range queries {
				wg.Go(func() { assert.ErrorContains(t, readLabelNames(t.Context(), s, c), ErrUnavailable.Error()) })
			}
			wg.Wait()
			return time.Since(start)
		}
		require.Equal(t, outageWait/2, timeToFail(known, 24, outageWait/2))
		require.Equal(t, outageWait, timeToFail(known, 24, time.Hour))
		require.Zero(t, timeToFail(known, 24, time.Hour))

		var many bucket.Catalog
		for i := range 4 * maxConcurrentBlocks {
			block := known.Blocks[0]
			block.ULID = ulid.MustNew(uint64(i), nil)
			many.Blocks = append(many.Blocks, block)
		}
		require.Equal(t, outageWait, timeToFail(many, 1, time.Hour))

		b.failAfter.Store(0)
		time.Sleep(30 * time.Second) // The hanging requests time out.
		require.NoError(t, readLabelNames(t.Context(), s, known))
	})
}

// Queries that open the same block keep their own deadlines, and the cleanup waits for none of them.
func TestOpeningABlockHoldsNoLock(t *testing.T) {
	f, known, _ := fill(t, 1)
	f.Bucket = slowBucket{f.Bucket}
	synctest.Test(t, func(t *testing.T) {
		s := openStore(t, f, t.TempDir(), 1<<30)
		defer s.Close()
		start := time.Now()
		var wg sync.WaitGroup
		defer wg.Wait()
		for _, timeout := range []time.Duration{2 * time.Second, time.Second} {
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				assert.ErrorIs(t, readLabelNames(ctx, s, known), context.DeadlineExceeded)
				assert.Equal(t, timeout, time.Since(start))
			})
			synctest.Wait()
		}
		s.Tidy(bucket.Catalog{})
		require.Zero(t, time.Since(start))
		require.NoError(t, readLabelNames(t.Context(), s, known))
	})
}
