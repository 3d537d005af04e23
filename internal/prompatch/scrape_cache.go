// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"fmt"
	"maps"
	"reflect"
	"sync"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/storage"
)

// cacheFields has the layout of scrape.scrapeCache.
//
// In Prometheus 3.17.0-rc.0, that cache is keyed by hashes instead of strings, holds its entries by
// value, and tracks staleness in slices. This mirror would still compile, but fail its layout
// check, and then no target is scraped. The upgrade must rewrite the mirror, and measure
// CachedSeriesBytes and the other entry sizes again.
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

// Typical heap sizes of the entries of a scrape cache, with their map slots but without their strings.
const (
	CachedSeriesBytes   = 160
	CachedDroppedBytes  = 56
	CachedMetadataBytes = 120
)

// ScrapeCache shrinks the cache of a scrape loop. See ScrapeLoop.Intercept. Its methods may only be
// called during a scrape, on the scrape's goroutine.
type ScrapeCache struct{ c *cacheFields }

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

// Entries returns the number of entries of all kinds.
func (l CacheLen) Entries() int { return l.Series + l.Dropped + l.Metadata }

// Tracked returns the number of series that the running scrape has marked for a stale marker so far.
func (s *ScrapeCache) Tracked() int { return len(s.c.seriesCur) }

// Tracks reports whether the running scrape has marked the series for a stale marker. The loop does
// that right after it has appended a sample. parsed says whether it has reached the report metrics.
func (s *ScrapeCache) Tracks(ref storage.SeriesRef, parsed bool) bool {
	if parsed {
		return s.c.seriesPrev[ref] != nil
	}
	return s.c.seriesCur[ref] != nil
}

// Shrink frees the capacity of deleted entries, which Go maps keep.
func (s *ScrapeCache) Shrink() {
	c := s.c
	c.series, c.droppedSeries = rebuilt(c.series), rebuilt(c.droppedSeries)
	c.seriesCur, c.seriesPrev = rebuilt(c.seriesCur), rebuilt(c.seriesPrev)
	c.metaMtx.Lock()
	defer c.metaMtx.Unlock()
	c.metadata = rebuilt(c.metadata)
}

// rebuilt returns a copy of m without the spare capacity, which maps.Clone would keep.
func rebuilt[K comparable, V any](m map[K]V) map[K]V {
	out := map[K]V{}
	maps.Copy(out, m)
	return out
}

// ForgetDropped removes the series that relabeling has dropped. That costs only CPU time.
func (s *ScrapeCache) ForgetDropped() { s.c.droppedSeries = map[string]*uint64{} }

// ClearDropped is like ForgetDropped, but reuses the map. After ForgetDropped, it is cheap enough to
// be called for every series.
func (s *ScrapeCache) ClearDropped() { clear(s.c.droppedSeries) }

// ForgetMetadata removes the metadata. Between scrapes, only /api/v1/targets/metadata reads it.
func (s *ScrapeCache) ForgetMetadata() {
	s.c.metaMtx.Lock()
	defer s.c.metaMtx.Unlock()
	s.c.metadata, s.c.metadataSize = map[string]*metaEntry{}, 0
}

// ForgetCurrentScrape must be called when the appender is rolled back. The loop then marks all series
// of the previous scrape as stale. Otherwise it would skip those that it has parsed again, and later
// write stale markers for new series that were never stored.
func (s *ScrapeCache) ForgetCurrentScrape() { clear(s.c.seriesCur) }

// Reset empties the cache. Series that still need a stale marker will not get one.
func (s *ScrapeCache) Reset() {
	c := s.c
	c.series, c.successfulCount = map[string]*cacheEntry{}, 0
	c.seriesCur, c.seriesPrev = map[storage.SeriesRef]*cacheEntry{}, map[storage.SeriesRef]*cacheEntry{}
	s.ForgetDropped()
	s.ForgetMetadata()
}
