// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriestable

import (
	"math/bits"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
)

// hashIndex is a hash table from key hashes to series. It needs nine bytes per series, a quarter
// of the memory of a Go map, because buckets are chained through Series.next. It grows by one
// bucket at a time, so there are no rehashing pauses (Litwin, "Linear Hashing", 1980).
type hashIndex struct {
	// If not 0, hashes are reduced modulo classes. Tests use this to force collisions.
	classes uint64
	buckets []*Series // At least one, and at least as many as there are series.
	// filters holds a Bloom filter of the hashes in each bucket. A new series is looked up several
	// times before it is added, and each step along a chain is a CPU cache miss.
	filters []uint8
	series  int

	prefetchSink uint64 // Keeps the compiler from optimizing prefetch away.
}

func (x *hashIndex) class(hash uint64) uint64 {
	if x.classes > 0 {
		return hash % x.classes
	}
	return hash
}

func (x *hashIndex) bucket(hash uint64) uint64 {
	n := uint64(len(x.buckets))
	mask := uint64(1)<<bits.Len64(n) - 1
	i := x.class(hash) & mask
	if i >= n { // Bucket i has not been split off yet.
		i &= mask >> 1
	}
	return i
}

// filterBit uses the highest bits of hash, because the lowest ones select the bucket.
func (x *hashIndex) filterBit(hash uint64) uint8 { return 1 << (x.class(hash) >> 61) }

// chain returns the start of a chain that includes all series with the given hash, or nil.
func (x *hashIndex) chain(hash uint64) *Series {
	i := x.bucket(hash)
	first := x.buckets[i] // Loaded in any case, so that it is in the CPU cache when the series is added.
	if first == nil || x.filters[i]&x.filterBit(hash) == 0 {
		return nil
	}
	return first
}

// find returns the series with the given hash whose labels are the same, or nil.
func (x *hashIndex) find(hash uint64, same func(labels.Labels) bool) *Series {
	for s := x.chain(hash); s != nil; s = s.next {
		if x.class(s.keySum) == hash && same(s.Labels) {
			return s
		}
	}
	return nil
}

func (x *hashIndex) add(s *Series) {
	x.link(s)
	if x.series++; x.series <= len(x.buckets) {
		return
	}
	split := x.bucketToSplit()
	x.buckets, x.filters = append(x.buckets, nil), append(x.filters, 0)
	if split%prefetchBuckets == 0 {
		x.prefetch(x.buckets[split:min(split+prefetchBuckets, uint64(len(x.buckets)))])
	}
	x.relink(split)
}

// prefetchBuckets is the number of buckets whose series are loaded together before they are split.
const prefetchBuckets = 64

// prefetch loads the chains of some buckets into the CPU cache. It advances all chains in turn, so that
// their cache misses overlap.
func (x *hashIndex) prefetch(buckets []*Series) {
	var buf [prefetchBuckets]*Series
	chains := append(buf[:0], buckets...)
	for len(chains) > 0 {
		rest := chains[:0]
		for _, s := range chains {
			if s != nil {
				x.prefetchSink += s.keySum
				rest = append(rest, s.next)
			}
		}
		chains = rest
	}
}

// relink moves the series of bucket i to the buckets where they belong, and rebuilds its filter.
func (x *hashIndex) relink(i uint64) {
	s := x.buckets[i]
	x.buckets[i], x.filters[i] = nil, 0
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
	x.filters = slices.Clone(x.filters[:len(x.buckets)])
}

// bucketToSplit returns the bucket that is split when the next bucket is added.
func (x *hashIndex) bucketToSplit() uint64 {
	n := uint64(len(x.buckets))
	return n - 1<<(bits.Len64(n)-1)
}

func (x *hashIndex) link(s *Series) {
	i := x.bucket(s.keySum)
	s.next, x.buckets[i] = x.buckets[i], s
	x.filters[i] |= x.filterBit(s.keySum)
}

func (x *hashIndex) remove(s *Series) {
	i := x.bucket(s.keySum)
	at := &x.buckets[i]
	for *at != s {
		at = &(*at).next
	}
	*at, s.next = s.next, nil
	x.series--
	x.relink(i)
}
