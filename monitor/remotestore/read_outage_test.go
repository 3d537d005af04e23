// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"context"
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
		c := &failFastClient{ReadClient: endpoint}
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
