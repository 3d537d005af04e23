// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"

	"github.com/deucaliondb/deucalion/internal/cpu"
)

// This file reads responses on behalf of Prometheus's scrape loop, so that their memory is reserved
// before it is allocated. The loop receives the finished buffer, and copies the body onto itself.

const (
	// A response of unknown size is read in parts whose size grows within these bounds.
	minPartBytes = 16 << 10
	maxPartBytes = 1 << 20
	// maxHarmlessBytes is the memory that a response can take without being suspected of a crash.
	maxHarmlessBytes = 1 << 20
	// maxZstdWindowBytes is the same limit as in Prometheus.
	maxZstdWindowBytes = 8 << 20
)

var gzipReaders, zstdReaders sync.Pool

// RoundTrip implements prompatch.ScrapeInterceptor. It replaces the body of a successful response with
// its decompressed content. Errors appear in the body, where the loop would have met them.
func (l *meteredLoop) RoundTrip(next http.RoundTripper, req *http.Request) (*http.Response, error) {
	if !l.running { // The scrape hook is being reinstalled.
		return next.RoundTrip(req)
	}
	ctx := req.Context() // The loop cancels it after the read.
	ctx, l.cancelRequest = context.WithCancel(ctx)
	start := time.Now()
	resp, err := next.RoundTrip(req.WithContext(ctx))
	if err != nil || resp.StatusCode != http.StatusOK {
		return resp, err
	}
	encoding := resp.Header.Get("Content-Encoding")
	if encoding == "zstd" && !strings.Contains(req.Header.Get("Accept-Encoding"), "zstd") {
		return resp, nil // The loop rejects it.
	}
	defer resp.Body.Close()
	l.reservation.deadline, _ = ctx.Deadline()
	timeLeft := max(0, time.Until(l.reservation.deadline))

	_ = l.reservation.setReading(l.cancelRequest) // A scrape that holds nothing cannot have been aborted.
	err = l.decompress(resp, encoding)
	if aborted := l.reservation.setReading(nil); aborted != nil {
		err = aborted
	} else if errors.Is(err, context.DeadlineExceeded) && l.reservation.waited > timeLeft/10 {
		// As a timeout, this would move the target to another node.
		err = lowMemoryError("it timed out after waiting for other scrapes to free memory")
	}
	if err == nil {
		err = l.guard.startTracking()
	}
	if err == nil {
		l.lastBodyBytes = cmp.Or(int64(len(l.body.bytes)), l.lastBodyBytes)
		l.reservation.shrinkTo(int64(cap(l.body.bytes)) + l.lastParseBytes)
		// Raft and the rules would otherwise get no more CPU time than each one of a hundred scrapes.
		_, l.task = l.memory.cpus.Begin(ctx, cpu.TaskOptions{})
		l.task.Yield(context.Background())
		l.reservation.deadline = time.Now().Add(parseTimeouts * l.reservation.deadline.Sub(start))
		err = l.chargeMetadata()
	}

	read := *resp
	read.Header.Del("Content-Encoding")
	if err != nil {
		l.release() // Other scrapes may be waiting, and the commit of the failure can be slow.
		l.recordFailure(err)
		read.Body = io.NopCloser(failingReader{err})
	} else {
		l.parsing = true
		read.Body = io.NopCloser(bytes.NewReader(l.body.bytes))
	}
	return &read, nil
}

type failingReader struct{ err error }

func (r failingReader) Read([]byte) (int, error) { return 0, r.err }

// decompress reads the content of resp into l.body.
func (l *meteredLoop) decompress(resp *http.Response, encoding string) (err error) {
	switch encoding {
	case "gzip":
		r, ok := gzipReaders.Get().(*gzip.Reader)
		if !ok {
			r = new(gzip.Reader)
		}
		defer gzipReaders.Put(r)
		if err := r.Reset(resp.Body); err != nil {
			// An empty body yields io.EOF. Unwrapped, the loop would take that for a complete response.
			return fmt.Errorf("%w", err)
		}
		return l.read(r, -1)
	case "zstd":
		r, ok := zstdReaders.Get().(*zstd.Decoder)
		if !ok {
			if r, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxZstdWindowBytes)); err != nil {
				return err
			}
		}
		defer zstdReaders.Put(r)
		defer r.Reset(nil) // Drops the reference to the response.
		if err := r.Reset(resp.Body); err != nil {
			return err
		}
		return l.read(r, -1)
	default:
		return l.read(resp.Body, resp.ContentLength)
	}
}

// read reads r into l.body. size is the length of r, or -1 if that is unknown. It stops at
// body_size_limit, and leaves it to the loop to report that.
func (l *meteredLoop) read(r io.Reader, size int64) error {
	r = io.LimitReader(r, l.bodySizeLimit)
	if size < 0 {
		size = l.expectedSize()
	}
	capacity := bufferCapacity(min(size, l.bodySizeLimit, maxBodyBytes) + bytes.MinRead)
	// Scrapes that reserve everything at once can queue up without blocking each other.
	if err := l.reservation.growToward(capacity, capacity+l.lastParseBytes); err != nil {
		return err
	}

	var parts []*buffer
	defer func() {
		for _, part := range parts {
			l.memory.buffers.put(part)
		}
	}()
	for total, allocated := int64(0), int64(0); ; {
		if allocated+capacity > maxHarmlessBytes {
			if err := l.guard.startTracking(); err != nil {
				return err
			}
		}
		part := l.memory.buffers.get(capacity)
		parts, allocated = append(parts, part), allocated+capacity
		err := part.fill(r)
		total += int64(len(part.bytes))
		switch {
		case err == nil:
		case err != io.EOF:
			return err
		case len(parts) == 1 && total+bytes.MinRead <= capacity:
			l.body, parts = part, nil
			return nil
		default:
			return l.join(parts, total, allocated)
		}
		capacity = bufferCapacity(min(max(total/2, minPartBytes), maxPartBytes))
		// The parts will have to be joined. Reserving for that too stops an endless response early.
		if err := l.reservation.growTo(allocated + capacity + total); err != nil {
			most := l.memory.budget.maxScrapeBytes()
			if allocated+capacity+total > most {
				l.measureRest(r, total, most)
			}
			return err
		}
	}
}

// expectedSize returns the size to prepare for if a response does not state it.
func (l *meteredLoop) expectedSize() int64 {
	size := l.lastBodyBytes + l.lastBodyBytes/32
	if size <= minPartBytes { // It always fits, and computing the limit costs as much as reading it.
		return size
	}
	most := l.memory.budget.maxScrapeBytes()
	return min(size, most-most/8)
}

// measureRest discards the rest of a response that is too large to be joined. If the response has at
// most the given size, the next scrape can read it in one piece, which needs half the memory.
func (l *meteredLoop) measureRest(r io.Reader, total, most int64) {
	if n, err := io.CopyN(io.Discard, r, most-total); err == io.EOF {
		l.discardedBytes = total + n
	}
}

// fill reads from r until the buffer is full or r returns an error. Unlike with io.ReadFull, the end
// of a response is distinct from a truncated response.
func (b *buffer) fill(r io.Reader) (err error) {
	for err == nil && len(b.bytes) < cap(b.bytes) {
		var n int
		n, err = r.Read(b.bytes[len(b.bytes):cap(b.bytes)])
		b.bytes = b.bytes[:len(b.bytes)+n]
	}
	return err
}

// join sets l.body to the concatenation of parts, which hold total bytes and occupy allocated bytes.
func (l *meteredLoop) join(parts []*buffer, total, allocated int64) error {
	capacity := bufferCapacity(total + bytes.MinRead)
	if err := l.reservation.growTo(allocated + capacity); err != nil {
		l.discardedBytes = total
		return err
	}
	l.body = l.memory.buffers.get(capacity)
	for _, part := range parts {
		l.body.bytes = append(l.body.bytes, part.bytes...)
	}
	return nil
}
