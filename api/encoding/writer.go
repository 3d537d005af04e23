// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package encoding

import (
	"bufio"
	"cmp"
	"math/bits"
	"net/http"
	"strconv"
	"strings"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/prometheus/prometheus/util/httputil"

	"github.com/deucaliondb/deucalion/api/httpapi"
)

// WithPooledGzip takes over gzip compression from one of Prometheus's handlers. Those allocate a
// compressor for each response, which costs more than a whole small query.
func WithPooledGzip(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		preferred, _, _ := strings.Cut(r.Header.Get("Accept-Encoding"), ",")
		if preferred != "gzip" {
			next(w, r)
			return
		}
		serveGzip(w, r, next)
	}
}

// WithAnyGzip compresses with gzip even if the client lists other encodings first, as curl does. It
// is for streams, whose end gzip lets the client verify.
func WithAnyGzip(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		for encoding := range strings.SplitSeq(r.Header.Get("Accept-Encoding"), ",") {
			if strings.TrimSpace(encoding) == "gzip" {
				serveGzip(w, r, next)
				return
			}
		}
		next(w, r)
	}
}

func serveGzip(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
	r.Header.Del("Accept-Encoding")
	w.Header().Set("Content-Encoding", "gzip")
	response := &gzipResponse{ResponseWriter: w}
	next(response, r)
	response.close() // Not deferred, so that an aborted response does not look complete.
}

// minCompressedBytes is the size from which compression can save a network packet.
const minCompressedBytes = 1024

var storingCompressors, fastCompressors = newCompressorPool(gzip.NoCompression), newCompressorPool(2)

// compressor buffers its output, because gzip writes only about 240 bytes at a time.
type compressor struct {
	*gzip.Writer
	out  *bufio.Writer
	pool *sync.Pool
}

func newCompressorPool(level int) *sync.Pool {
	pool := &sync.Pool{}
	pool.New = func() any {
		w, _ := gzip.NewWriterLevel(nil, level) // Fails only for an invalid level.
		return &compressor{w, bufio.NewWriterSize(nil, httpapi.StallBytes), pool}
	}
	return pool
}

// gzipResponse takes a compressor only when it has minCompressedBytes or ends, so that waiting
// queries hold none.
type gzipResponse struct {
	http.ResponseWriter
	start      []byte // The body before there is a compressor.
	compressor *compressor
}

// WriteHeader restores the encoding, which promhttp removes from its errors.
func (w *gzipResponse) WriteHeader(code int) {
	w.Header().Set("Content-Encoding", "gzip")
	w.ResponseWriter.WriteHeader(code)
}

func (w *gzipResponse) Write(p []byte) (int, error) {
	if w.compressor == nil && len(w.start)+len(p) < minCompressedBytes {
		w.start = append(w.start, p...)
		return len(p), nil
	}
	if w.compressor == nil {
		w.begin(fastCompressors)
	}
	return w.compressor.Write(p)
}

func (w *gzipResponse) begin(pool *sync.Pool) {
	w.compressor = pool.Get().(*compressor)
	w.compressor.out.Reset(w.ResponseWriter)
	w.compressor.Reset(w.compressor.out)
	_, _ = w.compressor.Write(w.start) // It is only buffered.
}

// FlushError sends what has been written, for http.ResponseController.
func (w *gzipResponse) FlushError() error {
	if w.compressor == nil {
		w.begin(fastCompressors)
	}
	return cmp.Or(w.compressor.Flush(), w.compressor.out.Flush(), http.NewResponseController(w.ResponseWriter).Flush())
}

// close ends the gzip stream. It ignores errors, which mean that the client has gone away.
func (w *gzipResponse) close() {
	if w.compressor == nil {
		w.begin(storingCompressors)
	}
	c := w.compressor
	_ = cmp.Or(c.Close(), c.out.Flush())
	c.out.Reset(nil)
	c.pool.Put(c)
}

// WithContentLength sets the length of an uncompressed response, because chunked encoding takes up
// to twice as many system calls. next must write its body in one call, as Prometheus's API does.
// A body from newResponseBuffer is recycled afterwards.
func WithContentLength(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		sized := &sizedResponse{ResponseWriter: w}
		next(sized, r)
		sized.sendHeader()
	}
}

type sizedResponse struct {
	http.ResponseWriter
	code int // The status that has not been sent yet, or 0.
}

func (w *sizedResponse) WriteHeader(code int) { w.code = code }

func (w *sizedResponse) Write(p []byte) (int, error) {
	if w.code == http.StatusOK && len(p) > httpapi.BufferedBytes && w.Header().Get("Content-Encoding") == "" {
		w.Header().Set("Content-Length", strconv.Itoa(len(p)))
	}
	if w.code == http.StatusOK {
		defer recycleResponseBuffer(p)
	}
	w.sendHeader()
	return w.ResponseWriter.Write(p)
}

func (w *sizedResponse) sendHeader() {
	if w.code != 0 {
		w.ResponseWriter.WriteHeader(w.code)
		w.code = 0
	}
}

// responseBuffers holds buffers of up to 1 MiB, by the bit length of their capacity. Prometheus's
// codec interface passes on only the slice, so the capacity identifies a pooled buffer: it is one
// less than a power of two, which append never chooses.
var responseBuffers [21]sync.Pool

// newResponseBuffer returns an empty buffer with a capacity of at least size bytes.
func newResponseBuffer(size int) []byte {
	class := bits.Len(uint(size))
	if size <= httpapi.BufferedBytes || class >= len(responseBuffers) {
		return make([]byte, 0, size)
	}
	if b, ok := responseBuffers[class].Get().(*[]byte); ok {
		return (*b)[:0]
	}
	return make([]byte, 0, 1<<class-1)
}

func recycleResponseBuffer(b []byte) {
	class := bits.Len(uint(cap(b)))
	if cap(b) == 1<<class-1 && cap(b) > httpapi.BufferedBytes && class < len(responseBuffers) {
		responseBuffers[class].Put(new(b))
	}
}

// WithCompression offers the same encodings as Prometheus.
func WithCompression(next http.Handler) http.HandlerFunc {
	return WithPooledGzip(httputil.CompressionHandler{Handler: next}.ServeHTTP)
}
