// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/stretchr/testify/require"
)

// hangingClient calls its function for each request, and never responds.
type hangingClient func()

func (c hangingClient) Store(ctx context.Context, _ []byte, _ int) (remote.WriteResponseStats, error) {
	c()
	<-ctx.Done()
	return remote.WriteResponseStats{}, ctx.Err()
}

func (hangingClient) Name() string { return "hanging" }

func (hangingClient) Endpoint() string { return "hanging" }

func TestCallingShard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const batch = 10
		cfg, err := config.Load("remote_write: [{url: 'http://sink.invalid', "+
			"queue_config: {min_shards: 2, max_samples_per_send: 10, capacity: 30}}]", slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		s := remote.NewWriteStorage(nil, nil, t.TempDir(), time.Hour, nil, false)
		require.NoError(t, s.ApplyConfig(cfg))
		m, err := QueueManager(s)
		require.NoError(t, err)
		calling, err := CallingShard(m)
		require.NoError(t, err)
		shards := make(chan Shard, 2)
		m.SetClient(hangingClient(func() { shards <- calling() }))

		m.StoreSeries([]record.RefSeries{{Ref: 1, Labels: labels.FromStrings("a", "1")}, {Ref: 2, Labels: labels.FromStrings("a", "2")}}, 0)
		var held atomic.Int64
		done := make(chan struct{})
		go func() {
			defer close(done)
			for m.Append([]record.RefSample{{Ref: 1}, {Ref: 2}}) {
				held.Add(1)
			}
		}()
		time.Sleep(time.Minute)
		first, second := <-shards, <-shards
		require.NotEqual(t, first.ID, second.ID)
		require.Equal(t, 2, first.Count)
		require.EqualValues(t, first.Batches*batch-1, held.Load(), "a shard refuses the sample that completes its last batch")

		began := time.Now()
		first.CancelAll()
		require.NoError(t, s.Close())
		require.Zero(t, time.Since(began))
		<-done
	})
}
