// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"errors"
	"sync/atomic"

	"github.com/deucaliondb/deucalion/internal/memory"
)

// A slice may hold 1/memoryDivisor of the node's memory for queries, and at most maxSliceBytes.
const (
	memoryDivisor = 4
	maxSliceBytes = 96 << 20
)

// ErrTooLarge means that the results of a single evaluation exceed the memory of a slice.
var ErrTooLarge = errors.New("the rules have too many series for the memory of one backfill; backfill fewer rules at a time")

// Memory accounts for the results of the one slice that a node evaluates at a time.
//
// The results count as a write request, which lowers the budget of queries. A reservation within that
// budget could deadlock: a large query would wait for it, and the slice's next query behind that one.
type Memory struct {
	policy *memory.Policy
	used   atomic.Int64
}

// NewMemory returns a Memory that reports to policy.
func NewMemory(policy *memory.Policy) *Memory {
	m := &Memory{policy: policy}
	policy.Track(memory.Requests, m.used.Load)
	return m
}

// Release records that the slice is no longer referenced.
func (m *Memory) Release() { m.used.Store(0) }

func (m *Memory) limit() int64 {
	return min(maxSliceBytes, m.policy.MaxBurstAllowance(memory.Queries)/memoryDivisor)
}

// reserve accounts for the slice and for the bytes that it is about to allocate.
func (s *Slice) reserve(additional int64) error {
	total := s.bytes + s.storedBytes + additional
	if total > s.maxBytes {
		return ErrTooLarge
	}
	s.opts.Memory.used.Store(total)
	return nil
}
