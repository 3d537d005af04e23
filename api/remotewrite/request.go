// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net/http"
	"sync"

	"github.com/cespare/xxhash/v2"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy"
)

// maxPooledBuffer is the size of the largest buffer that is returned to the pool. A request of
// 10,000 samples needs about 1 MiB. The buffers of unusually large requests must not be retained
// indefinitely.
const maxPooledBuffer = 4 << 20

// request holds the buffers of one request.
type request struct {
	compressed bytes.Buffer
	decoded    []byte
	reserved   int64  // bytes reserved from Handler.limiter
	needsFlush bool   // the request was rejected because samples hold the memory that it needs
	done       func() // returned by Options.Hold; may be nil
	decoder    decoder
}

// finishDecoding unregisters the request from crash-loop protection (see Options.Hold). Waiting
// for the commit must not count against a request, because commits are slow precisely when nodes
// crash.
func (r *request) finishDecoding() {
	if r.done != nil {
		r.done()
		r.done = nil
	}
}

// reset prepares r to be returned to the pool.
func (r *request) reset() {
	r.finishDecoding()
	r.decoder.release()
	if r.compressed.Cap() > maxPooledBuffer {
		r.compressed = bytes.Buffer{}
	}
	r.compressed.Reset()
	if cap(r.decoded) > maxPooledBuffer {
		r.decoded = nil
	}
}

// read returns the decompressed body of r, which aliases a buffer in req. It checks the sizes that
// the sender declares against the limits before allocating.
func (h *Handler) read(req *request, r *http.Request) ([]byte, error) {
	limit := h.cfg.MaxBodyBytes
	if err := h.checkContentLength(r); err != nil {
		return nil, err
	}
	if r.ContentLength > 0 {
		req.compressed.Grow(int(min(r.ContentLength, maxPooledBuffer/4)) + bytes.MinRead)
	}
	n, err := req.compressed.ReadFrom(io.LimitReader(meteredBody{h, req, networkBody{r.Body}}, int64(limit)+1))
	if err != nil {
		return nil, fmt.Errorf("read body: %w", err)
	}
	if n > int64(limit) {
		return nil, fmt.Errorf("%w: request body exceeds the limit of %d bytes", ErrTooLarge, limit)
	}
	if err := h.beginDecoding(req, r); err != nil {
		return nil, err
	}
	size, err := snappy.DecodedLen(req.compressed.Bytes())
	if err != nil {
		return nil, fmt.Errorf("snappy: %w", err)
	}
	if size > limit {
		return nil, fmt.Errorf("%w: decoded size of %d bytes exceeds the limit of %d", ErrTooLarge, size, limit)
	}
	if err := h.reserve(req, size); err != nil {
		return nil, err
	}
	body, err := snappy.Decode(req.decoded[:cap(req.decoded)], req.compressed.Bytes())
	if err != nil {
		return nil, fmt.Errorf("snappy: %w", err)
	}
	req.decoded = body
	if n > maxPooledBuffer {
		req.compressed = bytes.Buffer{}
		h.limiter.release(req, bodyExpansion*n)
	}
	return body, nil
}

var gzipReaders = sync.Pool{New: func() any { return new(gzip.Reader) }}

// readGzip is like read, for a body that is compressed with gzip or not at all. It enforces the size
// limit both before and after decompression.
func (h *Handler) readGzip(req *request, r *http.Request) ([]byte, error) {
	if err := h.checkContentLength(r); err != nil {
		return nil, err
	}
	body := io.Reader(http.MaxBytesReader(nil, networkBody{r.Body}, int64(h.cfg.MaxBodyBytes)))
	switch compression := contentEncoding(r); compression {
	case "", "identity":
	case "gzip", "x-gzip":
		unzipped := gzipReaders.Get().(*gzip.Reader)
		defer gzipReaders.Put(unzipped)
		if err := unzipped.Reset(body); err != nil {
			return nil, fmt.Errorf("gzip: %w", err)
		}
		body = unzipped
	default:
		return nil, fmt.Errorf("unsupported compression: %s. Only \"gzip\" or no compression supported", compression)
	}
	n, err := req.compressed.ReadFrom(io.LimitReader(meteredBody{h, req, body}, int64(h.cfg.MaxBodyBytes)+1))
	if err != nil {
		return nil, fmt.Errorf("read body: %w", err)
	}
	if n > int64(h.cfg.MaxBodyBytes) {
		return nil, fmt.Errorf("%w: decoded size exceeds the limit of %d bytes", ErrTooLarge, h.cfg.MaxBodyBytes)
	}
	if err := h.beginDecoding(req, r); err != nil {
		return nil, err
	}
	return req.compressed.Bytes(), nil
}

// checkContentLength rejects a body that is too large before any of it is read.
func (h *Handler) checkContentLength(r *http.Request) error {
	if r.ContentLength > int64(h.cfg.MaxBodyBytes) {
		return fmt.Errorf("%w: %d bytes exceed the limit of %d", ErrTooLarge, r.ContentLength, h.cfg.MaxBodyBytes)
	}
	return nil
}

// networkBody marks the errors of receiving a body with errIncomplete, which tells them from the
// errors of decompressing it.
type networkBody struct{ io.ReadCloser }

func (b networkBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil && err != io.EOF {
		return n, fmt.Errorf("%w: %w", errIncomplete, err)
	}
	return n, err
}

// beginDecoding registers the request with crash-loop protection. The description identifies the
// request, so it must be the same on every node to which the sender retries it.
func (h *Handler) beginDecoding(req *request, r *http.Request) (err error) {
	body := req.compressed.Bytes()
	req.done, err = h.cfg.Hold(r.Context(), fmt.Sprintf("%d bytes of %s, with the XXH64 sum %016x",
		len(body), cmp.Or(r.UserAgent(), "an unknown sender"), xxhash.Sum64(body)))
	return err
}
