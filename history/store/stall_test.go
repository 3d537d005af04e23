// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/internal/cpu"
)

type slowBucket struct{ objstore.Bucket }

func (b slowBucket) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	time.Sleep(10 * time.Second)
	return b.Bucket.GetRange(ctx, name, off, length)
}

// A query that does not report its waits would keep queries of local samples from starting.
func TestSlowBucketStallsQueries(t *testing.T) {
	f, known, _ := fill(t, 1)
	f.Bucket = slowBucket{f.Bucket}
	synctest.Test(t, func(t *testing.T) {
		s := openStore(t, f, t.TempDir(), 1<<30)
		defer s.Close()
		var stalls atomic.Int64
		ctx, task := cpu.NewScheduler(cpu.Count).Begin(t.Context(), cpu.TaskOptions{StallTime: time.Second, Stalled: func() { stalls.Add(1) }})
		defer task.End()
		q := s.Querier(known, 0, span, false)
		defer q.Close()
		set := q.Select(ctx, true, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", "m"))
		require.Positive(t, stalls.Swap(0), "stalls while the block is opened")
		require.True(t, set.Next())
		require.Positive(t, stalls.Load(), "stalls while the chunks are fetched")
	})
}
