// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"net/http"
	"strings"
	"sync"

	"github.com/klauspost/compress/gzip"
)

var gzipWriters = sync.Pool{New: func() any { return gzip.NewWriter(nil) }}

// withPooledGzip takes over gzip compression from one of Prometheus's handlers. Those allocate a
// compressor for each response, which costs more than a whole label call.
func withPooledGzip(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		preferred, _, _ := strings.Cut(r.Header.Get("Accept-Encoding"), ",")
		if preferred != "gzip" {
			next(w, r)
			return
		}
		r.Header.Del("Accept-Encoding")
		w.Header().Set("Content-Encoding", "gzip")
		compressor := gzipWriters.Get().(*gzip.Writer)
		compressor.Reset(w)
		next(gzipResponse{w, compressor}, r)
		_ = compressor.Close() // Fails only if the client has gone away.
		gzipWriters.Put(compressor)
	}
}

type gzipResponse struct {
	http.ResponseWriter
	compressor *gzip.Writer
}

func (w gzipResponse) Write(p []byte) (int, error) { return w.compressor.Write(p) }
