// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/stretchr/testify/require"
)

// hangingClient times out after a minute while hangs is set.
type hangingClient struct {
	remote.ReadClient
	hangs atomic.Bool
}

func (c *hangingClient) Read(context.Context, *prompb.Query, bool) (storage.SeriesSet, error) {
	if c.hangs.Load() {
		time.Sleep(time.Minute)
		return nil, context.DeadlineExceeded
	}
	return storage.EmptySeriesSet(), nil
}

func TestReadsSkipUnresponsiveEndpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		endpoint := &hangingClient{}
		c := &failFastClient{endpoint, &readHealth{}}
		read := func(hangs bool, want error, after time.Duration) {
			t.Helper()
			endpoint.hangs.Store(hangs)
			start := time.Now()
			_, err := c.Read(t.Context(), &prompb.Query{}, false)
			require.ErrorIs(t, err, want)
			require.Equal(t, after, time.Since(start))
		}
		read(true, context.DeadlineExceeded, time.Minute)
		read(false, nil, 0) // One expensive query does not affect the next.

		read(true, context.DeadlineExceeded, time.Minute)
		read(true, errReadOutage, readProbeWait)
		read(true, errReadOutage, 0)
		time.Sleep(readProbeInterval)
		read(false, nil, 0)
		time.Sleep(time.Minute) // The first probe times out.
		read(false, nil, 0)
	})
}

func TestReadOutageSurvivesReload(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer silent.Close()
	local := readerFSM(t, 1, 1)
	r := NewReader(local, local, slog.New(slog.DiscardHandler))
	for _, want := range []error{context.DeadlineExceeded, errReadOutage} {
		require.NoError(t, r.ApplyConfig(loadConfig(t, fmt.Sprintf("remote_read: [{url: 'http://%s', remote_timeout: 10ms}]\n", silent.Addr()))))
		q, err := (*r.endpoints.Load())[0].Querier(0, 1)
		require.NoError(t, err)
		require.ErrorIs(t, q.Select(t.Context(), false, nil).Err(), want)
		require.NoError(t, q.Close())
	}
}
