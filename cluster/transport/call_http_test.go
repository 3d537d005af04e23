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

func clientOf(h http.Handler) JSONClient {
	ask := func(ctx context.Context, _, method, uri string, _ http.Header, body io.Reader) (*http.Response, error) {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequestWithContext(ctx, method, uri, body))
		return w.Result(), nil
	}
	return JSONClient{AskPeer: ask, MaxBytes: 16}
}

func TestCall(t *testing.T) {
	mux := http.NewServeMux()
	mux.Handle("POST /twice", JSONHandler(16, func(s string) string { return s + s }))
	mux.HandleFunc("GET /value", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, `"v"`) })
	mux.HandleFunc("POST /silent", func(http.ResponseWriter, *http.Request) {})
	c, ctx := clientOf(mux), t.Context()

	var got string
	require.NoError(t, c.Call(ctx, "n2", "/twice", "ab", &got))
	require.Equal(t, "abab", got)
	require.NoError(t, c.Call(ctx, "n2", "/value", nil, &got))
	require.Equal(t, "v", got)
	require.NoError(t, c.Call(ctx, "n2", "/silent", "ab", nil))

	require.ErrorIs(t, c.Call(ctx, "n2", "/new", "ab", &got), ErrUnknownPath)
	require.ErrorContains(t, c.Call(ctx, "n2", "/twice", strings.Repeat("a", 10), &got), "unexpected end", "the response is too long")
	err := c.Call(ctx, "n2", "/twice", strings.Repeat("a", 20), &got)
	require.Equal(t, &StatusError{Status: "400 Bad Request", Text: "unexpected EOF"}, err, "the request is too long")
}
