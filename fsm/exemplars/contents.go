// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package exemplars

import (
	"encoding/binary"
	"iter"
	"math"
	"slices"
	"unsafe"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
)

const (
	// pageSlots makes a page fit the allocator's size class of 20 KiB.
	pageSlots = 511
	// seriesBytes is the measured average size of a series with its element of contents.series.
	seriesBytes = 96
)

// slot is a stored exemplar. It is never modified.
type slot struct {
	series *exemplarSeries
	labels labels.Labels
	ts     int64
	value  float64
}

func (s *slot) exemplar() exemplar.Exemplar {
	return exemplar.Exemplar{Labels: s.labels, Value: s.value, Ts: s.ts, HasTs: true}
}

type page [pageSlots]slot

// exemplarSeries is a series that has exemplars. A View reads only labels, which never
// changes.
type exemplarSeries struct {
	labels labels.Labels
	hash   uint64
	// newest is the exemplar with the highest timestamp, or the last one added if there are several.
	// It depends only on the contents of the ring, so a node that loads a snapshot finds the same one.
	newest *slot
	// successors are the exemplars that become the newest as earlier ones are evicted, in order of
	// addition and with decreasing timestamps. It is empty while exemplars arrive in order.
	successors []*slot
	count      int32
	// ownsLabels is set once the series table no longer holds the labels, so that their memory
	// counts toward the ring.
	ownsLabels bool
}

// add records x, the latest addition to the ring.
func (s *exemplarSeries) add(x *slot) {
	s.count++
	if s.newest == nil || x.ts >= s.newest.ts {
		s.newest, s.successors = x, nil
		return
	}
	newer := len(s.successors)
	for newer > 0 && s.successors[newer-1].ts <= x.ts {
		newer--
	}
	clear(s.successors[newer:]) // A pointer to a slot would keep its page alive.
	s.successors = append(s.successors[:newer], x)
}

// evict forgets x, the earliest addition to the ring.
func (s *exemplarSeries) evict(x *slot) {
	s.count--
	if s.newest == x && len(s.successors) > 0 {
		s.newest, s.successors[0] = s.successors[0], nil
		s.successors = s.successors[1:]
	}
}

// View is an immutable sequence of exemplars. It implements snapshot.ExemplarSource.
type View struct {
	pages []*page
	first int // Index of the oldest exemplar in pages[0].
	len   int
}

func (v View) at(i int) *slot { return &v.pages[(v.first+i)/pageSlots][(v.first+i)%pageSlots] }

// Len returns the number of exemplars.
func (v View) Len() int { return v.len }

// All returns the exemplars in the order in which they were added.
func (v View) All() iter.Seq[snapshot.Exemplar] {
	return func(yield func(snapshot.Exemplar) bool) {
		for i := range v.len {
			if s := v.at(i); !yield(snapshot.Exemplar{Series: s.series.labels, Exemplar: s.exemplar()}) {
				return
			}
		}
	}
}

// contents is a queue of exemplars with its indexes. Memory is allocated page by page, so a large
// capacity costs nothing until it is used.
type contents struct {
	View
	// hashes detects duplicates, because a client that retries a request resends all exemplars.
	hashes     hashSet
	series     map[uint64]*exemplarSeries // Keyed by hashOf.
	labelBytes int64
}

func newContents() contents {
	return contents{series: map[uint64]*exemplarSeries{}}
}

func (c *contents) bytes() int64 {
	return int64(len(c.pages))*int64(unsafe.Sizeof(page{})) + c.hashes.bytes() +
		int64(len(c.series))*seriesBytes + c.labelBytes
}

// allocatedSize returns the allocated size of a label set.
func allocatedSize(ls labels.Labels) int64 { return int64(ls.ByteSize()+15) &^ 15 }

// exemplarHash returns a hash of the fields that identify an exemplar.
func exemplarHash(seriesHash uint64, x exemplar.Exemplar) uint64 {
	if x.Value == 0 {
		x.Value = 0 // Normalize -0, which Prometheus treats as equal to 0.
	}
	var b [32]byte
	for i, v := range []uint64{seriesHash, hashOf(x.Labels), uint64(x.Ts), math.Float64bits(x.Value)} {
		binary.LittleEndian.PutUint64(b[8*i:], v)
	}
	return xxhash.Sum64(b[:])
}

// push appends an exemplar with the given exemplarHash to the series ls.
func (c *contents) push(ls labels.Labels, seriesHash uint64, x exemplar.Exemplar, hash uint64) {
	s := c.series[seriesHash]
	if s == nil {
		s = &exemplarSeries{labels: ls, hash: seriesHash}
		c.series[seriesHash] = s
	}
	if c.first+c.len == len(c.pages)*pageSlots {
		c.pages = append(c.pages, new(page))
	}
	added := c.at(c.len)
	*added = slot{series: s, labels: x.Labels, ts: x.Ts, value: x.Value}
	if !labels.Equal(s.labels, ls) { // The rules treat colliding series as one, but queries must not.
		added.series = &exemplarSeries{labels: ls, hash: seriesHash}
	}
	s.add(added)
	c.len++
	c.hashes.add(hash)
	c.labelBytes += allocatedSize(x.Labels)
}

// trim evicts exemplars in the order in which they were added, until at most size are left.
func (c *contents) trim(size int) {
	for c.len > size {
		x := c.at(0)
		c.hashes.remove(exemplarHash(x.series.hash, x.exemplar()))
		c.labelBytes -= allocatedSize(x.labels)
		s := c.series[x.series.hash]
		s.evict(x)
		if s.count == 0 {
			delete(c.series, s.hash)
			if s.ownsLabels {
				c.labelBytes -= allocatedSize(s.labels)
			}
		}
		c.len--
		if c.first++; c.first == pageSlots {
			c.pages[0] = nil
			c.pages, c.first = c.pages[1:], 0
		}
	}
}

// shrink is like trim, but also frees the memory of the indexes, which Go maps never do.
func (c *contents) shrink(size int) {
	if c.len <= size {
		return
	}
	c.trim(size)
	c.hashes.rehash()
	c.series = compacted(c.series)
}

// compacted returns a copy of m. Unlike maps.Clone, it does not preserve the capacity.
func compacted(m map[uint64]*exemplarSeries) map[uint64]*exemplarSeries {
	out := make(map[uint64]*exemplarSeries, len(m))
	for k, v := range m {
		out[k] = v
	}
	return out
}

func (c *contents) view() View { return View{slices.Clone(c.pages), c.first, c.len} }
