// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriesutil

// This file reuses the memory that a query needs for each series. Rules select the same series
// every few seconds, which would otherwise cause most of a leader's garbage.

import (
	"context"
	"reflect"
	"slices"
	"sync"
)

// maxSlabBytes limits the memory that an arena keeps for each type.
const maxSlabBytes = 1 << 20

// Arena hands out slices that are valid until Reset. The zero value is ready for use, and a nil
// Arena allocates from the heap. Safe for concurrent use.
type Arena struct {
	mu    sync.Mutex
	slabs []interface{ reset() }
}

// slab holds the memory for one type.
type slab[T any] struct {
	memory       []T
	used, wanted int
}

// Make is like make([]T, n).
func Make[T any](a *Arena, n int) []T {
	if a == nil {
		return make([]T, n)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	s := slabOf[T](a)
	if s.wanted += n; s.used+n > len(s.memory) {
		return make([]T, n)
	}
	s.used += n
	return s.memory[s.used-n : s.used : s.used]
}

// Append is like append(s, x). It doubles a full slice, which leaves less garbage.
func Append[T any](a *Arena, s []T, x T) []T {
	if len(s) == cap(s) {
		s = append(Make[T](a, max(2*len(s), 8))[:0], s...)
	}
	return append(s, x)
}

// Grow is like slices.Grow(s, n).
func Grow[T any](a *Arena, s []T, n int) []T {
	if a == nil || len(s)+n <= cap(s) {
		return slices.Grow(s, n)
	}
	return append(Make[T](a, max(2*len(s), len(s)+n))[:0], s...)
}

// Take removes n elements from the front of batch, which it refills from a in steps of size. That
// is cheaper than a call of Make for each small slice.
func Take[T any](a *Arena, batch *[]T, n, size int) []T {
	if len(*batch) < n {
		*batch = Make[T](a, max(n, size))
	}
	out := (*batch)[:n:n]
	*batch = (*batch)[n:]
	return out
}

func slabOf[T any](a *Arena) *slab[T] {
	for _, s := range a.slabs {
		if s, ok := s.(*slab[T]); ok {
			return s
		}
	}
	s := &slab[T]{}
	a.slabs = append(a.slabs, s)
	return s
}

// Reset invalidates all slices, and grows the arena to the size that they have needed.
func (a *Arena) Reset() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range a.slabs {
		s.reset()
	}
}

func (s *slab[T]) reset() {
	if limit := maxSlabBytes / int(reflect.TypeFor[T]().Size()); len(s.memory) < min(s.wanted, limit) {
		s.memory = make([]T, min(s.wanted+s.wanted/4, limit))
	} else {
		clear(s.memory[:s.used])
	}
	s.used, s.wanted = 0, 0
}

type contextKey struct{}

// WithArena returns a context for work whose series are not used after a.Reset. Their labels and
// samples stay valid.
func WithArena(ctx context.Context, a *Arena) context.Context {
	return context.WithValue(ctx, contextKey{}, a)
}

// ArenaFromContext returns the arena in ctx, or nil.
func ArenaFromContext(ctx context.Context) *Arena {
	a, _ := ctx.Value(contextKey{}).(*Arena)
	return a
}
