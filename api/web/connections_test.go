// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

import (
	"bufio"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
)

// dialAndSend opens a connection, writes text to it and leaves it open.
func dialAndSend(t *testing.T, address, text string) net.Conn {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close() })
	_, err = io.WriteString(conn, text)
	require.NoError(t, err)
	return conn
}

// The server in this test serves one connection at a time and keeps at most four open.
func TestConnectionsBeyondTheLimit(t *testing.T) {
	s, err := Listen(BindTCP, []string{"127.0.0.1:0"}, 1, "", slog.New(slog.DiscardHandler), prometheus.NewRegistry())
	require.NoError(t, err)
	s.limiter.maxOpen = 4
	begun, end := make(chan struct{}), make(chan struct{})
	s.Serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/slow":
			close(begun)
			<-end
		case "/endless":
			for err := error(nil); err == nil; {
				_, err = w.Write(make([]byte, 1<<20))
			}
		}
	}), time.Minute, make(chan error, 1))
	defer func() { require.NoError(t, s.Stop(context.Background())) }()
	address := s.Addr().String()
	readResponse := func(conn net.Conn) *http.Response {
		require.NoError(t, conn.SetReadDeadline(time.Now().Add(time.Minute)))
		res, err := http.ReadResponse(bufio.NewReader(conn), nil)
		require.NoError(t, err)
		return res
	}
	get := func(path string) (net.Conn, *http.Response) {
		conn := dialAndSend(t, address, "GET "+path+" HTTP/1.1\r\nHost: x\r\n\r\n")
		return conn, readResponse(conn)
	}

	slow := dialAndSend(t, address, "GET /slow HTTP/1.1\r\nHost: x\r\n\r\n")
	<-begun
	first, res := get("/")
	require.Equal(t, http.StatusServiceUnavailable, res.StatusCode)
	require.NotEmpty(t, res.Header.Get("Retry-After"))
	for _, path := range []string{"/-/healthy", "/prefix/-/ready"} {
		_, res := get(path)
		require.Equal(t, http.StatusOK, res.StatusCode, path)
	}
	_, res = get("/-/healthy") // This is the fifth connection.
	require.Equal(t, http.StatusOK, res.StatusCode)
	_, err = first.Read(make([]byte, 1))
	require.ErrorIs(t, err, io.EOF, "the connection that has waited longest for its client is closed")
	for _, path := range []string{"/api/v1/status/active_queries", "/api/v1/status/top_queries", "/prefix/api/v1/admin/queries/cancel"} {
		_, res := get(path)
		require.Equal(t, http.StatusOK, res.StatusCode, path)
	}
	close(end)
	require.Equal(t, http.StatusOK, readResponse(slow).StatusCode, "a connection that is being served stays open")
	_, res = get("/")
	require.Equal(t, http.StatusOK, res.StatusCode)

	notReading := dialAndSend(t, address, "GET /endless HTTP/1.1\r\nHost: x\r\n\r\n")
	defer notReading.Close() // This must happen before the server stops.
	require.Eventually(t, func() bool {
		conn, res := get("/")
		defer conn.Close()
		return res.StatusCode == http.StatusOK
	}, time.Minute, 50*time.Millisecond, "a client that does not read must not count as served")
}
