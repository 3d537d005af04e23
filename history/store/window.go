// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"
	"slices"
	"sync/atomic"
)

// window reads byte ranges of an object and keeps the most recently read pages in memory. It is
// safe for concurrent use.
type window struct {
	cache  *Cache
	object *Object
	recent []atomic.Pointer[recentPage]
}

const (
	// indexPages is the number of pages kept in memory per index, shared by all queries.
	indexPages = 4
	// chunkPages is the number of pages kept in memory per chunk segment and query. It is small
	// because a query reads a segment sequentially, and a long query opens many segments.
	chunkPages = 2
)

func newWindow(c *Cache, o *Object, recent int) *window {
	return &window{cache: c, object: o, recent: make([]atomic.Pointer[recentPage], recent)}
}

type recentPage struct {
	n    int
	data []byte
}

func (w *window) page(ctx context.Context, n int) ([]byte, error) {
	place := &w.recent[n%len(w.recent)]
	if p := place.Load(); p != nil && p.n == n {
		return p.data, nil
	}
	data, err := w.cache.Read(ctx, w.object, n)
	if err == nil {
		place.Store(&recentPage{n, data})
	}
	return data, err
}

// bytes returns the bytes in [start, end). The caller must not modify the result.
func (w *window) bytes(ctx context.Context, start, end int64) ([]byte, error) {
	first, last := int(start/PageSize), int((end-1)/PageSize)
	if last > first+1 {
		if err := w.cache.Fetch(ctx, w.object, pageRange(first, last)); err != nil { // in one request
			return nil, err
		}
	}
	var out []byte
	for n := first; n <= last; n++ {
		data, err := w.page(ctx, n)
		if err != nil {
			return nil, err
		}
		at := int64(n) * PageSize
		data = data[max(0, start-at):min(int64(len(data)), end-at)]
		if first == last {
			return slices.Clip(data), nil
		}
		out = append(out, data...)
	}
	return out, nil
}

// pageRange returns the page numbers from first to last, inclusive.
func pageRange(first, last int) (out []int) {
	for n := first; n <= last; n++ {
		out = append(out, n)
	}
	return out
}

// reset releases the pages that are kept in memory.
func (w *window) reset() {
	for i := range w.recent {
		w.recent[i].Store(nil)
	}
}
