// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package table

import (
	"math/bits"
	"slices"
)

// hashIndex is a hash table from key hashes to series. It needs one pointer per series, a quarter
// of the memory of a Go map, because buckets are chained through Series.next. It grows by one
// bucket at a time, so there are no rehashing pauses (Litwin, "Linear Hashing", 1980).
type hashIndex struct {
	// If not 0, hashes are reduced modulo classes. Tests use this to force collisions.
	classes uint64
	buckets []*Series // At least one, and at least as many as there are series.
	series  int
}

func (x *hashIndex) class(hash uint64) uint64 {
	if x.classes > 0 {
		return hash % x.classes
	}
	return hash
}

func (x *hashIndex) bucket(hash uint64) **Series {
	n := uint64(len(x.buckets))
	mask := uint64(1)<<bits.Len64(n) - 1
	i := x.class(hash) & mask
	if i >= n { // Bucket i has not been split off yet.
		i &= mask >> 1
	}
	return &x.buckets[i]
}

func (x *hashIndex) add(s *Series) {
	x.link(s)
	if x.series++; x.series <= len(x.buckets) {
		return
	}
	split := x.bucketToSplit()
	s, *split = *split, nil
	x.buckets = append(x.buckets, nil)
	x.linkChain(s)
}

func (x *hashIndex) linkChain(s *Series) {
	for s != nil {
		next := s.next
		x.link(s)
		s = next
	}
}

// shrink undoes the splits that the current number of series does not need.
func (x *hashIndex) shrink() {
	for n := len(x.buckets) - 1; n >= max(x.series, 1); n-- {
		s := x.buckets[n]
		x.buckets = x.buckets[:n]
		x.linkChain(s)
	}
	x.buckets = slices.Clone(x.buckets)
}

// bucketToSplit returns the bucket that is split when the next bucket is added.
func (x *hashIndex) bucketToSplit() **Series {
	n := uint(len(x.buckets))
	return &x.buckets[n-1<<(bits.Len(n)-1)]
}

func (x *hashIndex) link(s *Series) {
	b := x.bucket(s.keySum)
	s.next, *b = *b, s
}

func (x *hashIndex) remove(s *Series) {
	at := x.bucket(s.keySum)
	for *at != s {
		at = &(*at).next
	}
	*at, s.next = s.next, nil
	x.series--
}
