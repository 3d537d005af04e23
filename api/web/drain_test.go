// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
)

// refuse responds with 413 after it has read the start of the body.
func refuse(w http.ResponseWriter, r *http.Request) {
	defer r.Body.Close()
	if r.Header.Get("Expect") == "" {
		_, _ = io.CopyN(io.Discard, r.Body, 1000)
	}
	http.Error(w, "too large", http.StatusRequestEntityTooLarge)
}

func requireRefusal(t *testing.T, res *http.Response, err error) {
	t.Helper()
	require.NoError(t, err)
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	require.NoError(t, err)
	require.Equal(t, http.StatusRequestEntityTooLarge, res.StatusCode)
	require.Equal(t, "too large\n", string(text))
}

func TestRefusalIsReadable(t *testing.T) {
	s, err := Listen(BindTCP, []string{"127.0.0.1:0"}, 10, "", slog.New(slog.DiscardHandler), prometheus.NewRegistry())
	require.NoError(t, err)
	s.Serve(http.HandlerFunc(refuse), time.Minute, make(chan error, 1))
	t.Cleanup(func() { require.NoError(t, s.Stop(context.Background())) })
	address := s.Addr().String()
	body := strings.Repeat("x", 33<<20)

	// These clients read only after they have sent everything.
	for name, rest := range map[string]string{
		"length":  fmt.Sprintf("Content-Length: %d\r\n\r\n%s", len(body), body),
		"chunked": fmt.Sprintf("Transfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n", len(body), body),
		"close":   fmt.Sprintf("Connection: close\r\nContent-Length: %d\r\n\r\n%s", 200_000, body[:200_000]),
		"expect":  fmt.Sprintf("Expect: 100-continue\r\nContent-Length: %d\r\n\r\n", len(body)),
	} {
		t.Run(name, func(t *testing.T) {
			conn := dialAndSend(t, address, "POST / HTTP/1.1\r\nHost: x\r\n"+rest)
			res, err := http.ReadResponse(bufio.NewReader(conn), nil)
			requireRefusal(t, res, err)
		})
	}
	for _, http2 := range []bool{false, true} {
		transport := &http.Transport{Protocols: new(http.Protocols)}
		transport.Protocols.SetHTTP1(!http2)
		transport.Protocols.SetUnencryptedHTTP2(http2)
		unsent := strings.NewReader(body)
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+address, unsent)
		require.NoError(t, err)
		res, err := transport.RoundTrip(req)
		requireRefusal(t, res, err)
		if http2 {
			require.Zero(t, unsent.Len(), "curl loses the response if its stream is reset while it sends")
		}
		transport.CloseIdleConnections()
	}
}

// pipeListener accepts the connections that are sent to it, until it is closed.
type pipeListener chan net.Conn

func (l pipeListener) Accept() (net.Conn, error) {
	conn, open := <-l
	if !open {
		return nil, net.ErrClosed
	}
	return conn, nil
}

func (l pipeListener) Close() error {
	close(l)
	return nil
}

func (pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

// The response is complete at once. A client that goes on sending is cut off eventually, and does
// not count as served meanwhile.
func TestDrainingIsBounded(t *testing.T) {
	for name, tc := range map[string]struct {
		chunk       int
		pause, want time.Duration
	}{
		"silent": {0, time.Second, drainTimeout},
		"slow":   {drainStep, time.Second, maxDrainTime},
		"fast":   {1 << 20, time.Millisecond, maxDrainBytes >> 20 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				listener := make(pipeListener)
				s := &Server{
					listeners: []net.Listener{listener}, limiter: newConnLimiter(1, 10, nil),
					logger: slog.New(slog.DiscardHandler),
				}
				s.Serve(http.HandlerFunc(refuse), time.Hour, make(chan error, 1))
				defer func() { require.NoError(t, s.Stop(t.Context())) }()
				post := func() net.Conn {
					client, server := net.Pipe()
					listener <- server
					_, err := fmt.Fprintf(client, "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%1000s", int64(1)<<40, "")
					require.NoError(t, err)
					res, err := http.ReadResponse(bufio.NewReader(client), nil)
					requireRefusal(t, res, err)
					return client
				}
				start := time.Now()
				client := post()
				defer client.Close()
				require.NoError(t, post().Close())
				require.Zero(t, time.Since(start))

				go func() {
					chunk := bytes.Repeat([]byte("x"), tc.chunk)
					for err := error(nil); err == nil; _, err = client.Write(chunk) {
						time.Sleep(tc.pause)
					}
				}()
				_, err := client.Read(make([]byte, 1))
				require.ErrorIs(t, err, io.EOF)
				require.InDelta(t, tc.want, time.Since(start), float64(time.Second))
				time.Sleep(tc.pause) // Lets the sender end.
			})
		})
	}
}
