// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"compress/gzip"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/util/httputil"
	v1 "github.com/prometheus/prometheus/web/api/v1"
	"github.com/stretchr/testify/require"
)

// Label values and label sets are encoded to the same bytes as in Prometheus.
func TestListEncoding(t *testing.T) {
	texts := []string{"", "\u2028"}
	for i := range rune(1000) {
		if i != '\b' && i != '\f' {
			texts = append(texts, string(i), "a"+string(i))
		}
	}
	for _, resp := range listResponses(texts) {
		want, got := encodeBothWays(t, resp)
		require.Equal(t, want, got)
	}
}

// Prometheus has other escapes for two control characters, and sends invalid UTF-8 in label sets.
// A client must decode the same text.
func TestListEncodingOfOddText(t *testing.T) {
	texts := []string{"\b", "a\fb", "a\xe2\x82", "\xed\xa0\x80\"<"}
	for i := utf8.RuneSelf; i <= math.MaxUint8; i++ {
		texts = append(texts, string([]byte{byte(i)}))
	}
	for _, resp := range listResponses(texts) {
		want, got := encodeBothWays(t, resp)
		require.True(t, utf8.ValidString(got))
		require.JSONEq(t, want, got)
	}
}

func listResponses(texts []string) []*v1.Response {
	sets := []labels.Labels{labels.EmptyLabels()}
	for _, text := range texts {
		sets = append(sets, labels.FromStrings("a"+text, "1", "z", text))
	}
	warnings := []string{`"data":[`}
	return []*v1.Response{
		{Data: texts, Warnings: warnings}, {Data: sets, Warnings: warnings}, {Data: texts[:1], Infos: warnings}, {Data: texts}, {Data: sets[:1]},
	}
}

// encodeBothWays returns the encodings of a successful response by Prometheus and by this package.
func encodeBothWays(t *testing.T, resp *v1.Response) (stock, own string) {
	t.Helper()
	resp.Status = "success"
	want, err := v1.JSONCodec{}.Encode(resp)
	require.NoError(t, err)
	got, err := preallocatingCodec{}.Encode(resp)
	require.NoError(t, err)
	return string(want), string(got)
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
