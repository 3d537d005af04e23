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
	"sync"
	"time"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"

	"github.com/deucaliondb/deucalion/internal/cpu"
)

// This file reads responses, and reserves their memory before it is allocated.

const (
	// A response of unknown size is read in parts whose size grows within these bounds.
	minPartBytes = 16 << 10
	maxPartBytes = 1 << 20
	// maxHarmlessBytes is the memory that a response can take without being suspected of a crash.
	maxHarmlessBytes = 1 << 20
	// maxZstdWindowBytes is the same limit as in Prometheus.
	maxZstdWindowBytes = 8 << 20
	// maxBodyBytes keeps the arithmetic on a Content-Length from overflowing.
	maxBodyBytes = 1 << 46
	// maxErrorBytes is how much of an error page is read, so that its connection can be reused.
	maxErrorBytes = 64 << 10
)

var gzipReaders, zstdReaders sync.Pool

var (
	errBodySizeLimit  = errors.New("body size limit exceeded")
	errUnexpectedZstd = errors.New(`received a zstd-compressed response, but the "zstd-scrape" feature flag is not enabled`)
)

// readResponse reads the decompressed content of resp into a.meter.body, and waits for a CPU to parse
// it. ctx is that of the request, which cancel interrupts.
func (a *attempt) readResponse(ctx context.Context, cancel context.CancelFunc, resp *http.Response) error {
	if resp.StatusCode != http.StatusOK {
		_, _ = io.CopyN(io.Discard, resp.Body, maxErrorBytes)
		return fmt.Errorf("server returned HTTP status %s", resp.Status)
	}
	m, cache := &a.meter, a.loop.cache
	m.reservation.deadline, _ = ctx.Deadline()
	timeLeft := max(0, time.Until(m.reservation.deadline))

	_ = m.reservation.setReading(cancel) // A scrape that holds nothing cannot have been aborted.
	err := a.decompress(resp)
	aborted := m.reservation.setReading(nil)
	switch {
	case aborted != nil:
		return aborted
	case errors.Is(err, context.DeadlineExceeded) && m.reservation.waited > timeLeft/10:
		// As a timeout, this would move the target to another node.
		return lowMemoryError("it timed out after waiting for other scrapes to free memory")
	case err != nil:
		return err
	}
	size := int64(len(m.body.bytes))
	cache.lastBodyBytes = cmp.Or(size, cache.lastBodyBytes)
	if size >= int64(a.loop.job.BodySizeLimit) {
		return errBodySizeLimit
	}
	if err := a.startTracking(); err != nil {
		return err
	}

	m.reservation.shrinkTo(int64(cap(m.body.bytes)) + cache.lastParseBytes)
	// Raft and the rules would otherwise get no more CPU time than each one of a hundred scrapes.
	_, m.task = a.scraper.memory.cpus.Begin(ctx, cpu.TaskOptions{})
	m.task.Yield(context.Background())
	m.reservation.deadline = time.Now().Add(parseTimeouts * m.reservation.deadline.Sub(a.loop.lastStart))
	m.parsing = true
	return nil
}

// decompress reads the content of resp into a.meter.body.
func (a *attempt) decompress(resp *http.Response) (err error) {
	switch resp.Header.Get("Content-Encoding") {
	case "gzip":
		r, ok := gzipReaders.Get().(*gzip.Reader)
		if !ok {
			r = new(gzip.Reader)
		}
		defer gzipReaders.Put(r)
		if err := r.Reset(resp.Body); err != nil {
			return err
		}
		return a.read(r, -1)
	case "zstd":
		if !a.loop.pool.all.features.Zstd {
			return errUnexpectedZstd
		}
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
		return a.read(r, -1)
	default:
		return a.read(resp.Body, resp.ContentLength)
	}
}

// read reads r into a.meter.body. size is the length of r, or -1 if that is unknown. It stops at
// body_size_limit.
func (a *attempt) read(r io.Reader, size int64) error {
	m, limit := &a.meter, int64(a.loop.job.BodySizeLimit)
	r = io.LimitReader(r, limit)
	if size < 0 {
		size = a.expectedSize()
	}
	capacity := bufferCapacity(min(size, limit, maxBodyBytes) + bytes.MinRead)
	// Scrapes that reserve everything at once can queue up without blocking each other.
	if err := m.reservation.growToward(capacity, capacity+a.loop.cache.lastParseBytes); err != nil {
		return err
	}

	var parts []*buffer
	defer func() {
		for _, part := range parts {
			a.scraper.memory.buffers.put(part)
		}
	}()
	for total, allocated := int64(0), int64(0); ; {
		if allocated+capacity > maxHarmlessBytes {
			if err := a.startTracking(); err != nil {
				return err
			}
		}
		part := a.scraper.memory.buffers.get(capacity)
		parts, allocated = append(parts, part), allocated+capacity
		err := part.fill(r)
		total += int64(len(part.bytes))
		switch {
		case err == nil:
		case err != io.EOF:
			return err
		case len(parts) == 1 && total+bytes.MinRead <= capacity:
			m.body, parts = part, nil
			return nil
		default:
			return a.join(parts, total, allocated)
		}
		capacity = bufferCapacity(min(max(total/2, minPartBytes), maxPartBytes))
		// The parts will have to be joined. Reserving for that too stops an endless response early.
		if err := m.reservation.growTo(allocated + capacity + total); err != nil {
			most := a.scraper.memory.budget.maxScrapeBytes()
			if allocated+capacity+total > most {
				a.measureRest(r, total, most)
			}
			return err
		}
	}
}

// expectedSize returns the size to prepare for if a response does not state it.
func (a *attempt) expectedSize() int64 {
	last := a.loop.cache.lastBodyBytes
	size := last + last/32
	if size <= minPartBytes { // It always fits, and computing the limit costs as much as reading it.
		return size
	}
	most := a.scraper.memory.budget.maxScrapeBytes()
	return min(size, most-most/8)
}

// measureRest discards the rest of a response that is too large to be joined. If the response has at
// most the given size, the next scrape can read it in one piece, which needs half the memory.
func (a *attempt) measureRest(r io.Reader, total, most int64) {
	if n, err := io.CopyN(io.Discard, r, most-total); err == io.EOF {
		a.meter.discardedBytes = total + n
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

// join sets a.meter.body to the concatenation of parts, which hold total bytes and occupy allocated bytes.
func (a *attempt) join(parts []*buffer, total, allocated int64) error {
	m := &a.meter
	capacity := bufferCapacity(total + bytes.MinRead)
	if err := m.reservation.growTo(allocated + capacity); err != nil {
		m.discardedBytes = total
		return err
	}
	m.body = a.scraper.memory.buffers.get(capacity)
	for _, part := range parts {
		m.body.bytes = append(m.body.bytes, part.bytes...)
	}
	return nil
}
