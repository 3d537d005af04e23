// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

import (
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// respondAsAsked responds with the client's address, and with the failure that the path names.
func respondAsAsked(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Client", r.RemoteAddr)
	switch r.URL.Path {
	case "/unavailable":
		w.Header().Set("Retry-After", "1")
		http.Error(w, "no leader", http.StatusServiceUnavailable)
	case "/timeout":
		http.Error(w, "query timed out", http.StatusServiceUnavailable)
	}
}

func getWith(t *testing.T, client *http.Client, url string, header http.Header) *http.Response {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, http.NoBody)
	require.NoError(t, err)
	req.Header = header
	res, err := client.Do(req)
	require.NoError(t, err)
	_, err = io.Copy(io.Discard, res.Body)
	require.NoError(t, err)
	require.NoError(t, res.Body.Close())
	return res
}

func TestClientsReconnect(t *testing.T) {
	for name, http2 := range map[string]bool{"HTTP 1.1": false, "HTTP 2": true} {
		t.Run(name, func(t *testing.T) {
			s := serveForTest(t, 10, respondAsAsked)
			transport := &http.Transport{Protocols: new(http.Protocols), MaxConnsPerHost: 1}
			transport.Protocols.SetHTTP1(!http2)
			transport.Protocols.SetUnencryptedHTTP2(http2)
			defer transport.CloseIdleConnections()
			connection := func(path string) string {
				return getWith(t, &http.Client{Transport: transport}, "http://"+s.Addr().String()+path, http.Header{}).Header.Get("Client")
			}
			first := connection("/timeout")
			require.Equal(t, first, connection("/unavailable"), "a query's timeout must not end the connection")
			// On HTTP/2, the GOAWAY frame can arrive after the response.
			require.Eventually(t, func() bool { return connection("/") != first }, time.Minute, time.Millisecond)

			second := connection("/")
			require.Eventually(t, func() bool {
				s.CloseIdle()
				s.limiter.mu.Lock()
				defer s.limiter.mu.Unlock()
				return len(s.limiter.open) == 0
			}, time.Minute, time.Millisecond)
			require.Eventually(t, func() bool {
				res, err := (&http.Client{Transport: transport}).Head("http://" + s.Addr().String())
				return err == nil && res.Body.Close() == nil
			}, time.Minute, time.Millisecond)
			third := connection("/")
			require.NotEqual(t, second, third)
			require.Equal(t, third, connection("/"), "new connections must stay open")
		})
	}
}

func TestRetryStatus(t *testing.T) {
	base := "http://" + serveForTest(t, 10, respondAsAsked).Addr().String()
	for retried, want := range map[string]struct{ unavailable, timeout int }{"": {503, 503}, "502": {502, 503}, "503": {503, 504}} {
		for path, code := range map[string]int{"/unavailable": want.unavailable, "/timeout": want.timeout} {
			res := getWith(t, http.DefaultClient, base+path, http.Header{"X-Deucalion-Retry-Status": {retried}})
			require.Equal(t, code, res.StatusCode, "%s with %q", path, retried)
			require.Equal(t, code != 503, res.Header.Get("X-Deucalion-Status") == "503", "%s with %q", path, retried)
		}
	}
}
