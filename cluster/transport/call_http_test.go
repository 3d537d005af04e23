// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// loopback serves the requests for any node itself.
type loopback struct{ mux *http.ServeMux }

func (l loopback) HandlePeers(pattern string, h http.Handler) { l.mux.Handle("POST "+pattern, h) }

func (l loopback) AskPeer(ctx context.Context, _, method, uri string, _ http.Header, body io.Reader) (*http.Response, error) {
	w := httptest.NewRecorder()
	l.mux.ServeHTTP(w, httptest.NewRequestWithContext(ctx, method, uri, body))
	return w.Result(), nil
}

func TestCall(t *testing.T) {
	rpc, ctx := loopback{http.NewServeMux()}, t.Context()
	twice := NewHTTPCall[string, string]("/twice", 16)
	twice.Handle(rpc, func(_ context.Context, s string) (string, error) { return s + s, nil })
	rpc.mux.HandleFunc("GET /value", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, `"v"`) })
	rpc.mux.HandleFunc("POST /silent", func(http.ResponseWriter, *http.Request) {})

	got, err := twice.Do(ctx, rpc, "n2", "ab")
	require.NoError(t, err)
	require.Equal(t, "abab", got)
	got, err = NewHTTPCall[struct{}, string]("/value", 16).Do(ctx, rpc, "n2", struct{}{})
	require.NoError(t, err)
	require.Equal(t, "v", got)
	_, err = NewHTTPCall[string, struct{}]("/silent", 16).Do(ctx, rpc, "n2", "ab")
	require.NoError(t, err)

	_, err = NewHTTPCall[string, string]("/new", 16).Do(ctx, rpc, "n2", "ab")
	require.ErrorIs(t, err, ErrUnknownPath)
	_, err = twice.Do(ctx, rpc, "n2", strings.Repeat("a", 10))
	require.ErrorContains(t, err, "unexpected end", "the response is too long")
	_, err = twice.Do(ctx, rpc, "n2", strings.Repeat("a", 20))
	require.Equal(t, &StatusError{Status: "400 Bad Request", Text: "unexpected EOF"}, err, "the request is too long")
}

func TestErrorsOfHandlerAreStatusCodes(t *testing.T) {
	for cause, status := range map[error]string{ErrShuttingDown: "503 Service Unavailable", io.EOF: "500 Internal Server Error"} {
		rpc := loopback{http.NewServeMux()}
		call := NewHTTPCall[string, struct{}]("/fail", 16)
		call.Handle(rpc, func(context.Context, string) (struct{}, error) { return struct{}{}, cause })
		_, err := call.Do(t.Context(), rpc, "n2", "")
		require.Equal(t, &StatusError{Status: status, Text: cause.Error()}, err)
	}
}
