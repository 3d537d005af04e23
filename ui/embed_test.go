// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ui

import (
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

// get sends a GET request to h and returns the response. headers alternates names and values.
func get(h http.HandlerFunc, pattern, target string, headers ...string) *httptest.ResponseRecorder {
	mux := http.NewServeMux()
	mux.HandleFunc(pattern, h)
	r := httptest.NewRequest(http.MethodGet, target, nil)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	w := httptest.NewRecorder()
	mux.ServeHTTP(w, r)
	return w
}

func TestPage(t *testing.T) {
	script := strings.Repeat("let a = 1;\n", 100)
	p := newPage(fstest.MapFS{
		"embedded/dist/index.html":   {Data: []byte(`<title>TITLE_PLACEHOLDER</title><meta content="CONSOLES_PLACEHOLDER">`)},
		"embedded/dist/assets/_a.js": {Data: []byte(script)},
	}, Options{Title: "<b>CONSOLES_PLACEHOLDER", Consoles: "consoles/index.html"})

	w := get(p.Index, "GET /query", "/query")
	require.Equal(t, `<title>&lt;b&gt;CONSOLES_PLACEHOLDER</title><meta content="consoles/index.html">`, w.Body.String())
	require.Equal(t, "text/html; charset=utf-8", w.Header().Get("Content-Type"))
	require.Contains(t, w.Header().Get("Content-Security-Policy"), "default-src 'none'")

	w = get(p.Index, "GET /query", "/query", "If-None-Match", w.Header().Get("ETag"))
	require.Equal(t, http.StatusNotModified, w.Code)
	require.Empty(t, w.Body.String())

	w = get(p.Asset, "GET /assets/{file}", "/assets/_a.js", "Accept-Encoding", "br, gzip")
	require.Contains(t, w.Header().Get("Cache-Control"), "immutable")
	require.Less(t, w.Body.Len(), len(script))
	z, err := gzip.NewReader(w.Body)
	require.NoError(t, err)
	text, err := io.ReadAll(z)
	require.NoError(t, err)
	require.Equal(t, script, string(text))

	require.Equal(t, http.StatusNotFound, get(p.Asset, "GET /assets/{file}", "/assets/none.js").Code)
}

// TestUnbuiltPage checks that a binary built without the UI serves build instructions.
func TestUnbuiltPage(t *testing.T) {
	text, err := embedded.ReadFile("embedded/unbuilt.html")
	require.NoError(t, err)
	p := newPage(fstest.MapFS{"embedded/unbuilt.html": {Data: text}}, Options{Title: "Deucalion"})
	require.Contains(t, get(p.Index, "GET /query", "/query").Body.String(), "npm run build")
}
