// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"math/bits"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/internal/memory"
)

// DefaultMaxExemplars is Prometheus's default for storage.exemplars.max_exemplars.
const DefaultMaxExemplars = 100_000

// ExemplarCapacity returns the number of exemplars that fit in this node's memory, at their current
// average size, or 0 if there is no memory limit. The size of the ring is replicated state, so the
// leader sets it from the capacities of all voters.
//
// Beyond the default size, the ring takes only half of its allowance. It therefore shrinks as
// series are added, and never uses up the memory for new ones.
func (f *FSM) ExemplarCapacity() int64 {
	p := f.Memory()
	if p.Limit() == memory.Unlimited {
		return 0
	}
	allowance, each := p.Allowance(memory.Exemplars), f.replicated.exemplars.BytesPerExemplar()
	n := allowance / 2 / each
	n &^= 1<<max(0, bits.Len64(uint64(n))-4) - 1 // Round down, so that the result rarely changes.
	return max(1, n, min(DefaultMaxExemplars, max(allowance, memory.ExemplarReserve(p.Limit()))/each))
}

// ExemplarBytes returns the memory that the exemplars occupy.
func (f *FSM) ExemplarBytes() int64 { return f.replicated.exemplars.Bytes() }

// recountExemplarLabels must be called after series have been removed from the series table.
func (f *FSM) recountExemplarLabels() {
	t := f.replicated.table.Load()
	f.replicated.exemplars.RecountLabels(func(ls labels.Labels) bool { return t.ByLabels(ls) != nil })
}
