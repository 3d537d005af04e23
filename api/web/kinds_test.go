// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

import (
	"bufio"
	"context"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
)

func serveForTest(t *testing.T, maxConnections int, h http.HandlerFunc) *Server {
	t.Helper()
	s, err := Listen(BindTCP, []string{"127.0.0.1:0"}, maxConnections, "", slog.New(slog.DiscardHandler), prometheus.NewRegistry())
	require.NoError(t, err)
	s.Serve(h, time.Minute, make(chan error, 1))
	t.Cleanup(func() { require.NoError(t, s.Stop(context.Background())) })
	return s
}

func TestNoKindLocksOutAnother(t *testing.T) {
	const limit = 32
	clients := [][]string{
		{"POST /api/v1/write", "POST /api/v1/otlp/v1/metrics"},
		{"POST /api/v1/query_range", "GET /api/v1/label/job/values", "POST /api/v1/read"},
		{"GET /api/v1/rules", "GET /federate", "GET /query"},
		{"GET /api/v1/admin/tsdb/export", "POST /api/v2/admin/tsdb/snapshot", "POST /-/reload"},
		{"GET /api/v1/cluster", "GET /metrics", "POST /api/v1/admin/queries/cancel"},
	}
	for _, prefix := range []string{"", "/prefix"} {
		for first := range clients {
			entered := make(chan struct{})
			s := serveForTest(t, limit, func(_ http.ResponseWriter, r *http.Request) {
				entered <- struct{}{}
				<-r.Context().Done()
			})
			// send reports whether a request is being served. It stays so until the test ends.
			send := func(request string) bool {
				method, path, _ := strings.Cut(request, " ")
				conn := dialAndSend(t, s.Addr().String(), method+" "+prefix+path+" HTTP/1.1\r\nHost: x\r\n\r\n")
				refused := make(chan int, 1)
				go func() {
					res, err := http.ReadResponse(bufio.NewReader(conn), nil)
					if err == nil {
						refused <- res.StatusCode
					}
				}()
				select {
				case <-entered:
					return true
				case code := <-refused:
					require.Equal(t, http.StatusServiceUnavailable, code)
					return false
				}
			}
			for turn := range clients {
				requests := clients[(first+turn)%len(clients)]
				served := 0
				for send(requests[served%len(requests)]) {
					served++
					require.LessOrEqual(t, served, limit, requests)
				}
				require.GreaterOrEqual(t, served, limit/8, "%v after %v", requests, clients[first])
				switch {
				case turn == 0 && first == 0:
					require.Equal(t, limit-limit/8, served, "writes have a lower limit")
				case turn == 0:
					require.Equal(t, limit, served, requests)
				}
			}
			require.True(t, send("GET /-/ready"))
		}
	}
}
