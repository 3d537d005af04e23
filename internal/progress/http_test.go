// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package progress_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/progress"
)

// pipeListener connects clients in memory, so that the tests can use simulated time.
type pipeListener chan net.Conn

func (l pipeListener) Accept() (net.Conn, error) {
	conn, ok := <-l
	if !ok {
		return nil, net.ErrClosed
	}
	return conn, nil
}

func (l pipeListener) Close() error {
	close(l)
	return nil
}

func (pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

// serve returns a client of h, and a request for it.
func serve(ctx context.Context, t *testing.T, h http.HandlerFunc, body io.Reader) (*http.Client, *http.Request) {
	t.Helper()
	listener, server := make(pipeListener), &http.Server{Handler: h, ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { require.NoError(t, server.Close()) })
	dial := func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		listener <- far
		return near, nil
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://node.invalid/", body)
	require.NoError(t, err)
	return &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}, req
}

// work returns a handler that reads its request, works for the given minutes, and then fails.
func work(minutes int64) http.HandlerFunc {
	return progress.Handler(func(w http.ResponseWriter, r *http.Request) {
		received, _ := io.Copy(io.Discard, r.Body)
		step := progress.Begin(r.Context(), "Rewriting", minutes, "blocks")
		defer step.End()
		for range minutes {
			time.Sleep(time.Minute)
			step.Add(1)
		}
		w.Header().Set("Retry-After", "10")
		w.WriteHeader(http.StatusServiceUnavailable)
		fmt.Fprintf(w, "received %d\n", received)
	}, true)
}

func requireFailure(t *testing.T, resp *http.Response, body string) {
	t.Helper()
	text, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	require.Equal(t, []string{"503 Service Unavailable", "10", body}, []string{resp.Status, resp.Header.Get("Retry-After"), string(text)})
}

func TestResponseIsTheSameAfterAnyTime(t *testing.T) {
	for _, minutes := range []int64{0, 90} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := progress.Watch(t.Context(), 2*time.Minute)
			defer cancel()
			shown := make(chan string, 1)
			defer time.AfterFunc(30*time.Minute+3*time.Second, func() { shown <- progress.From(ctx).Status().String() }).Stop()
			resp, err := progress.DoRequest(serve(ctx, t, work(minutes), strings.NewReader("abc")))
			require.NoError(t, err)
			defer resp.Body.Close()
			requireFailure(t, resp, "received 3\n")
			if minutes > 0 {
				require.Regexp(t, `^Rewriting: 30 of 90 blocks, about 1h0m\d+s left$`, <-shown)
			}
		})
	}
}

func TestOtherClientsGetNoReports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, req := serve(t.Context(), t, work(2), nil)
		resp, err := c.Do(req)
		require.NoError(t, err)
		defer resp.Body.Close()
		requireFailure(t, resp, "received 0\n")
	})
}

func TestSlowUploadIsNotInterrupted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		body, sender := io.Pipe()
		go func() {
			defer sender.Close()
			for range 5 {
				time.Sleep(40 * time.Minute)
				_, _ = sender.Write([]byte("x"))
			}
		}()
		resp, err := progress.DoRequest(serve(t.Context(), t, work(1), body))
		require.NoError(t, err)
		defer resp.Body.Close()
		requireFailure(t, resp, "received 5\n")
	})
}

func TestSilentServerIsANetworkError(t *testing.T) {
	for firstLine, want := range map[string]time.Duration{"": time.Hour, "{}\n": time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			frozen := func(w http.ResponseWriter, r *http.Request) {
				if firstLine != "" {
					w.Header().Set("Content-Type", "application/vnd.deucalion.progress")
					fmt.Fprint(w, firstLine)
					_ = http.NewResponseController(w).Flush()
				}
				<-r.Context().Done()
			}
			start := time.Now()
			resp, err := progress.DoRequest(serve(t.Context(), t, frozen, nil))
			if err == nil {
				defer resp.Body.Close()
			}
			require.ErrorAs(t, err, new(*net.OpError))
			require.ErrorContains(t, err, "has not responded")
			require.Equal(t, want, time.Since(start))
		})
	}
}
