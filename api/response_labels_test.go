// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/util/httputil"
	v1 "github.com/prometheus/prometheus/web/api/v1"
	"github.com/stretchr/testify/require"
)

// Label values and label sets are encoded to the same bytes as in Prometheus.
func TestListEncoding(t *testing.T) {
	texts, sets := []string{"", "\u2028"}, []labels.Labels{labels.EmptyLabels()}
	for i := range 1000 {
		text := "a" + string(rune(i))
		texts, sets = append(texts, text, string([]byte{byte(i)})), append(sets, labels.FromStrings(text, "1", "z", text))
	}
	warnings := []string{`"data":[`}
	for _, resp := range []*v1.Response{
		{Data: texts, Warnings: warnings}, {Data: sets, Warnings: warnings}, {Data: texts[:1], Infos: warnings}, {Data: texts}, {Data: sets[:1]},
	} {
		resp.Status = "success"
		want, err := v1.JSONCodec{}.Encode(resp)
		require.NoError(t, err)
		got, err := preallocatingCodec{}.Encode(resp)
		require.NoError(t, err)
		require.Equal(t, string(want), string(got))
	}
}

func TestPooledGzip(t *testing.T) {
	echo := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.URL.Path) })
	handler := withPooledGzip(httputil.CompressionHandler{Handler: echo}.ServeHTTP)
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
		withPooledGzip(func(w http.ResponseWriter, _ *http.Request) {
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
	handler := withPooledGzip(withContentLength(httputil.CompressionHandler{Handler: list}.ServeHTTP))
	for encoding, want := range map[string]string{"identity": "5000", "gzip": "", "deflate": ""} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil)
		r.Header.Set("Accept-Encoding", encoding)
		handler(w, r)
		require.Equal(t, want, w.Header().Get("Content-Length"), encoding)
	}
}
