// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package encoding

import (
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/util/httputil"
	"github.com/stretchr/testify/require"
)

func TestPooledGzip(t *testing.T) {
	echo := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.URL.Path) })
	handler := WithPooledGzip(httputil.CompressionHandler{Handler: echo}.ServeHTTP)
	for i, accepted := range []string{"gzip", "gzip, deflate", "gzip", "gzip", "br, gzip"} {
		path := fmt.Sprint("/", i, strings.Repeat("x", i%2*100_000))
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, path, nil)
		r.Header.Set("Accept-Encoding", accepted)
		handler(w, r)
		require.Equal(t, "gzip", w.Header().Get("Content-Encoding"))
		body, err := gzip.NewReader(w.Body)
		require.NoError(t, err)
		text, err := io.ReadAll(body)
		require.NoError(t, err)
		require.Equal(t, path, string(text))
	}
}

// Federation and /metrics write one metric family at a time, and promhttp deletes the encoding of an
// error.
func TestPooledGzipOfSmallWrites(t *testing.T) {
	const line = "a_metric 1\n"
	for _, lines := range []int{0, 1, 10_000} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil)
		r.Header.Set("Accept-Encoding", "gzip")
		WithPooledGzip(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Del("Content-Encoding")
			w.WriteHeader(http.StatusInternalServerError)
			for range lines {
				fmt.Fprint(w, line)
			}
		})(w, r)
		require.Equal(t, "gzip", w.Result().Header.Get("Content-Encoding"))
		require.Less(t, w.Body.Len(), minCompressedBytes)
		body, err := gzip.NewReader(w.Body)
		require.NoError(t, err)
		text, err := io.ReadAll(body)
		require.NoError(t, err)
		require.Equal(t, strings.Repeat(line, lines), string(text))
	}
}

func TestContentLength(t *testing.T) {
	list := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusOK)
		fmt.Fprint(w, strings.Repeat("x", 5000))
	})
	handler := WithPooledGzip(WithContentLength(httputil.CompressionHandler{Handler: list}.ServeHTTP))
	for encoding, want := range map[string]string{"identity": "5000", "gzip": "", "deflate": ""} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil)
		r.Header.Set("Accept-Encoding", encoding)
		handler(w, r)
		require.Equal(t, want, w.Header().Get("Content-Length"), encoding)
	}
}
