// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package exemplars

import (
	"math/bits"
	"math/rand/v2"
)

// hashSet is a set of hashes with linear probing. Unlike with a map, the place of an element is known
// without a load, so the cache misses of a batch can overlap. The zero value is empty.
type hashSet struct {
	slots   []uint64 // 0 marks a free slot. The length is a power of two.
	used    int
	hasZero bool
	// multiplier is odd and random, so that a sender cannot choose hashes that collide in the table.
	multiplier uint64
}

func (s *hashSet) home(h uint64) int {
	i, _ := bits.Mul64(h*s.multiplier, uint64(len(s.slots)))
	return int(i)
}

// find returns the slot that holds h, or else the free one that would.
func (s *hashSet) find(h uint64) int {
	i := s.home(h)
	for s.slots[i] != h && s.slots[i] != 0 {
		i = (i + 1) & (len(s.slots) - 1)
	}
	return i
}

// prefetch loads the slots of the hashes into the CPU cache. The result only keeps the compiler from
// removing the loads.
func (s *hashSet) prefetch(hashes []uint64) (sum uint64) {
	if s.used == 0 {
		return 0
	}
	for _, h := range hashes {
		sum += s.slots[s.home(h)]
	}
	return sum
}

func (s *hashSet) has(h uint64) bool {
	if h == 0 {
		return s.hasZero
	}
	return s.used > 0 && s.slots[s.find(h)] == h
}

func (s *hashSet) add(h uint64) {
	if h == 0 {
		s.hasZero = true
		return
	}
	if 4*s.used >= 3*len(s.slots) {
		s.rehash()
	}
	i := s.find(h)
	if s.slots[i] == 0 {
		s.slots[i] = h
		s.used++
	}
}

func (s *hashSet) remove(h uint64) {
	if h == 0 {
		s.hasZero = false
		return
	}
	if !s.has(h) {
		return
	}
	// A free slot ends a search, so elements that were displaced past it move back into it.
	free, mask := s.find(h), len(s.slots)-1
	for i := (free + 1) & mask; s.slots[i] != 0; i = (i + 1) & mask {
		if (i-s.home(s.slots[i]))&mask >= (i-free)&mask {
			s.slots[free], free = s.slots[i], i
		}
	}
	s.slots[free] = 0
	s.used--
}

// rehash moves the elements to a new table with a load factor below one half.
func (s *hashSet) rehash() {
	if s.multiplier == 0 {
		s.multiplier = rand.Uint64() | 1
	}
	old := s.slots
	s.slots = make([]uint64, 1<<bits.Len(uint(2*s.used+2)))
	for _, h := range old {
		if h != 0 {
			s.slots[s.find(h)] = h
		}
	}
}

func (s *hashSet) bytes() int64 { return 8 * int64(len(s.slots)) }
