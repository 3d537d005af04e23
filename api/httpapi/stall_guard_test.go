// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package httpapi

import (
	"context"
	"io"
	"net"
	"net/http"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// pipeWriter is a response on an unbuffered connection.
type pipeWriter struct {
	http.ResponseWriter
	net.Conn
}

func (w pipeWriter) Write(p []byte) (int, error) { return w.Conn.Write(p) }

func TestStallGuard(t *testing.T) {
	for name, c := range map[string]struct {
		pause, abortAfter, want time.Duration
		err                     error
	}{
		"slow client":    {StallTimeout / 2, time.Hour, 2 * StallTimeout, nil},
		"stalled client": {2 * StallTimeout, time.Hour, StallTimeout, os.ErrDeadlineExceeded},
		"aborted read":   {StallTimeout / 2, time.Second, time.Second, os.ErrDeadlineExceeded},
		"error response": {time.Second, 0, 4 * time.Second, nil},
		"late abort":     {StallTimeout * 2 / 3, 0, StallTimeout, os.ErrDeadlineExceeded},
	} {
		synctest.Test(t, func(t *testing.T) {
			server, client := net.Pipe()
			var reading sync.WaitGroup
			defer reading.Wait()
			defer server.Close()
			reading.Go(func() {
				for err := error(nil); err == nil; _, err = io.CopyN(io.Discard, client, StallBytes) {
					time.Sleep(c.pause)
				}
			})
			ctx, cancel := context.WithTimeout(t.Context(), c.abortAfter)
			defer cancel()
			guard, began := NewStallGuard(ctx, pipeWriter{Conn: server}), time.Now()
			defer guard.Close()
			_, err := guard.Write(make([]byte, 4*StallBytes))
			require.ErrorIs(t, err, c.err, name)
			require.Equal(t, c.want, time.Since(began), name)
		})
	}
}
