// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"fmt"
	"maps"
	"math/bits"
	"reflect"
	"sync"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/storage"
)

// cacheFields has the layout of scrape.scrapeCache.
type cacheFields struct {
	iter                  uint64
	successfulCount       int
	series                map[string]*cacheEntry
	droppedSeries         map[string]*uint64
	seriesCur, seriesPrev map[storage.SeriesRef]*cacheEntry
	metaMtx               sync.Mutex
	metadata              map[string]*metaEntry
	metadataSize          int
	metrics               unsafe.Pointer
}

type cacheEntry struct {
	_    storage.SeriesRef // ref
	_    uint64            // lastIter
	lset labels.Labels
	_    unsafe.Pointer // st
}

type metaEntry struct {
	metadata.Metadata
	_, _ uint64 // lastIter, lastIterChange
}

// Heap sizes of the parts of a scrape cache.
const (
	seriesEntryBytes   = 48
	droppedEntryBytes  = 8
	metadataEntryBytes = 64
	stringSlotBytes    = 26 // A slot of a map from string to pointer, with its control byte.
	refSlotBytes       = 18 // The same for a map from series reference to pointer.
)

// Typical sizes of the entries of a scrape cache without their strings, in maps that are two thirds
// full.
const (
	CachedSeriesBytes   = seriesEntryBytes + (stringSlotBytes+2*refSlotBytes)*3/2
	CachedDroppedBytes  = droppedEntryBytes + stringSlotBytes*3/2
	CachedMetadataBytes = metadataEntryBytes + stringSlotBytes*3/2
)

// ScrapeCache measures and shrinks the cache of a scrape loop. See ScrapeLoop.Intercept. Its methods
// may only be called during a scrape, on the scrape's goroutine.
type ScrapeCache struct {
	c *cacheFields
	// The most entries that each map is known to have had. Go maps do not shrink.
	peakSeries, peakDropped, peakMetadata int
}

// newScrapeCache panics unless pointer refers to a struct with the layout of cacheFields.
func newScrapeCache(pointer reflect.Value) *ScrapeCache {
	if !sameLayout(pointer.Type(), reflect.TypeFor[*cacheFields]()) {
		panic(fmt.Sprintf("the layout of %v has changed", pointer.Type()))
	}
	return &ScrapeCache{c: (*cacheFields)(pointer.UnsafePointer())}
}

// sameLayout reports whether a value of type actual can be used as a mirror. An unsafe.Pointer in
// mirror matches any pointer, and a blank field matches any name.
func sameLayout(actual, mirror reflect.Type) bool {
	switch kind := mirror.Kind(); {
	case actual == mirror:
		return true
	case kind == reflect.UnsafePointer:
		return actual.Kind() == reflect.Pointer
	case kind != actual.Kind():
		return false
	case kind == reflect.Pointer:
		return sameLayout(actual.Elem(), mirror.Elem())
	case kind == reflect.Map:
		return actual.Key() == mirror.Key() && sameLayout(actual.Elem(), mirror.Elem())
	case kind != reflect.Struct || actual.NumField() != mirror.NumField():
		return false
	}
	for i := range mirror.NumField() {
		if a, m := actual.Field(i), mirror.Field(i); a.Name != m.Name && m.Name != "_" || !sameLayout(a.Type, m.Type) {
			return false
		}
	}
	return true
}

// CacheLen holds the numbers of entries in a scrape cache.
type CacheLen struct{ Series, Dropped, Metadata, MetadataText int }

// Len returns the numbers of entries, and the length of the text in the metadata.
func (s *ScrapeCache) Len() CacheLen {
	// Only the scrape's goroutine writes the metadata, so it can read without the lock.
	return CacheLen{len(s.c.series), len(s.c.droppedSeries), len(s.c.metadata), s.c.metadataSize}
}

// CacheSize holds the heap bytes of a scrape cache.
type CacheSize struct {
	Series   int64 // Includes Labels.
	Labels   int64 // The label sets that only the cache holds.
	Dropped  int64
	Metadata int64
}

// Compact frees unused memory and returns the remaining size. It visits every entry.
//
// stored returns the storage's copy of a label set, if there is one. The cache then uses that copy,
// as it does with Prometheus's own storage.
func (s *ScrapeCache) Compact(stored func(labels.Labels) (labels.Labels, bool)) (size CacheSize) {
	c := s.c
	if shrink(&c.series, &s.peakSeries) {
		c.seriesCur, c.seriesPrev = rebuilt(c.seriesCur), rebuilt(c.seriesPrev)
	}
	shareKeys(c.series)
	size.Series = mapSlots(s.peakSeries) * (stringSlotBytes + 2*refSlotBytes)
	for key, e := range c.series {
		size.Series += seriesEntryBytes + allocated(len(key))
		if ls, ok := stored(e.lset); ok {
			e.lset = ls
		} else {
			size.Labels += allocated(int(e.lset.ByteSize()))
		}
	}
	size.Series += size.Labels

	shrink(&c.droppedSeries, &s.peakDropped)
	shareKeys(c.droppedSeries)
	size.Dropped = mapSlots(s.peakDropped) * stringSlotBytes
	for key := range c.droppedSeries {
		size.Dropped += droppedEntryBytes + allocated(len(key))
	}

	c.metaMtx.Lock()
	defer c.metaMtx.Unlock()
	shrink(&c.metadata, &s.peakMetadata)
	size.Metadata = mapSlots(s.peakMetadata) * stringSlotBytes
	for key, e := range c.metadata {
		size.Metadata += metadataEntryBytes + allocated(len(key)) + allocated(len(e.Help)) + allocated(len(e.Unit))
	}
	return size
}

// RecordPeak must be called with the numbers of series and dropped series that a scrape has added,
// and the result of Len before that scrape. The loop deletes old entries only after it has added the
// new ones, so the maps grow larger than Len ever shows.
func (s *ScrapeCache) RecordPeak(before CacheLen, series, dropped int) {
	s.peakSeries = max(s.peakSeries, before.Series+series)
	if len(s.c.droppedSeries) > 0 {
		s.peakDropped = max(s.peakDropped, before.Dropped+dropped)
	}
}

// shrink rebuilds a map that is mostly empty, and reports whether it did.
func shrink[V any](m *map[string]V, peak *int) bool {
	if *peak = max(*peak, len(*m)); len(*m) >= *peak/3 {
		return false
	}
	*m, *peak = rebuilt(*m), len(*m)
	return true
}

// rebuilt returns a copy of m without the spare capacity, which maps.Clone would keep.
func rebuilt[K comparable, V any](m map[K]V) map[K]V {
	out := map[K]V{}
	maps.Copy(out, m)
	return out
}

// mapSlots returns the capacity of a map that has grown to n entries. It doubles when 7/8 full.
func mapSlots(n int) int64 {
	if n == 0 {
		return 0
	}
	return 1 << bits.Len(uint(n*8/7))
}

// allocated approximates the heap size of a string of length n.
func allocated(n int) int64 { return int64(n+n/32+15) &^ 15 }

// ForgetDropped removes the series that relabeling has dropped. That costs only CPU time. It is
// cheap enough to be called for every series.
func (s *ScrapeCache) ForgetDropped() {
	const smallestMap = 8
	if len(s.c.droppedSeries) >= smallestMap || s.peakDropped > 0 {
		s.c.droppedSeries, s.peakDropped = map[string]*uint64{}, 0
	}
	clear(s.c.droppedSeries)
}

// ForgetMetadata removes the metadata. Between scrapes, only /api/v1/targets/metadata reads it.
func (s *ScrapeCache) ForgetMetadata() {
	s.c.metaMtx.Lock()
	defer s.c.metaMtx.Unlock()
	s.c.metadata, s.c.metadataSize, s.peakMetadata = map[string]*metaEntry{}, 0, 0
}

// ForgetCurrentScrape must be called when the appender is rolled back. The loop then marks all series
// of the previous scrape as stale. Otherwise it would skip those that it has parsed again, and later
// write stale markers for new series that were never stored.
func (s *ScrapeCache) ForgetCurrentScrape() { clear(s.c.seriesCur) }

// Reset empties the cache. Series that still need a stale marker will not get one.
func (s *ScrapeCache) Reset() {
	c := s.c
	c.series, c.successfulCount, s.peakSeries = map[string]*cacheEntry{}, 0, 0
	c.seriesCur, c.seriesPrev = map[storage.SeriesRef]*cacheEntry{}, map[storage.SeriesRef]*cacheEntry{}
	s.ForgetDropped()
	s.ForgetMetadata()
}
