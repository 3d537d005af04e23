// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"math/bits"
	"sync"
	"weak"

	"github.com/deucaliondb/deucalion/internal/memory"
)

// buffer holds a response body or a part of one.
type buffer struct {
	bytes []byte
	self  weak.Pointer[buffer]
}

// bufferPool reuses buffers until the next garbage collection. Unlike in a sync.Pool, an idle buffer
// never counts as live heap. Safe for concurrent use.
type bufferPool struct {
	policy *memory.Policy

	mu   sync.Mutex                       // Protects idle.
	idle map[int64][]weak.Pointer[buffer] // By capacity.
}

// bufferCapacity rounds size up by at most an eighth, so that similar responses share buffers.
func bufferCapacity(size int64) int64 {
	step := int64(1) << max(bits.Len64(uint64(size))-4, 12)
	return (size + step - 1) &^ (step - 1)
}

// get returns an empty buffer. capacity must be a result of bufferCapacity.
func (p *bufferPool) get(capacity int64) *buffer {
	if b := p.takeIdle(capacity); b != nil {
		return b
	}
	if capacity > p.policy.Limit()/10 {
		// The runtime allocates first and collects afterwards. With this much on top of the
		// garbage, the kernel could kill the process in between.
		p.policy.Collect()
	}
	b := &buffer{bytes: make([]byte, 0, capacity)}
	b.self = weak.Make(b)
	return b
}

func (p *bufferPool) takeIdle(capacity int64) (b *buffer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	idle := p.idle[capacity]
	for ; b == nil && len(idle) > 0; idle = idle[:len(idle)-1] {
		b = idle[len(idle)-1].Value()
	}
	p.idle[capacity] = idle
	return b
}

func (p *bufferPool) put(b *buffer) {
	b.bytes = b.bytes[:0]
	p.mu.Lock()
	defer p.mu.Unlock()
	capacity := int64(cap(b.bytes))
	p.idle[capacity] = append(p.idle[capacity], b.self)
}
