// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"hash/maphash"
	"math/bits"
	"sync"
	"weak"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
)

// CacheSize estimates the heap bytes of a scrape cache. It ignores what the cache shares with other
// caches, because that depends on the other targets.
type CacheSize struct {
	Series   int64 // Includes Labels.
	Labels   int64 // The label sets that only the cache holds.
	Dropped  int64
	Metadata int64 // Without CacheLen.MetadataText.
}

// Share replaces the keys of the cache with those of other caches, and its label sets with the copies
// that stored returns, as with Prometheus's own storage. It visits every entry, and returns their size.
//
// Why: each cache keeps its own copy of the exposed text and of the labels of every series.
//
// Relies on: the layout of the cache, and the loop never modifying a cached label set in place.
//
// If that changes: Control rejects another layout. A modification would corrupt the stored labels.
//
// Tests: TestScrapeCachesShareMemory in monitor/scrape.
//
// Upstream fix: a cache that is keyed by hashes, and an appender that returns its labels.
func (s *ScrapeCache) Share(stored func(labels.Labels) (labels.Labels, bool)) (size CacheSize) {
	shareKeys(s.c.series)
	shareKeys(s.c.droppedSeries)
	for _, e := range s.c.series {
		if ls, ok := stored(e.lset); ok {
			e.lset = ls
		} else {
			size.Labels += int64(e.lset.ByteSize())
		}
	}
	size.Series = mapBytes(s.c.series, CachedSeriesBytes) + size.Labels
	size.Dropped = mapBytes(s.c.droppedSeries, CachedDroppedBytes)
	size.Metadata = mapBytes(s.c.metadata, CachedMetadataBytes)
	return size
}

func mapBytes[V any](m map[string]V, entryBytes int) (bytes int64) {
	for key := range m {
		bytes += int64(entryBytes + len(key))
	}
	return bytes
}

// maxSharedSeries is the size of the largest cache that takes part. Few targets are larger.
const maxSharedSeries = 1<<sharedBits - 1

const sharedBits = 14

// keyTable holds recently seen keys by their hash. A collision replaces the older key.
type keyTable [2 << sharedBits]string

// recentKeys is weak, so that it never keeps the keys of removed series alive.
var recentKeys struct {
	sync.Mutex
	table weak.Pointer[keyTable]
}

var keySeed = maphash.MakeSeed()

// shareKeys replaces the keys of m with equal strings from other caches. A key is the exposed text
// of a series, which is mostly the same for all instances of a program.
//
// In Prometheus 3.17.0-rc.0, the keys are hashes instead of strings, so the upgrade can remove
// shareKeys and its table.
func shareKeys[V any](m map[string]V) {
	const minSeries = 100 // Fewer do not pay for a table.
	if len(m) < minSeries || len(m) > maxSharedSeries {
		return
	}
	recentKeys.Lock()
	defer recentKeys.Unlock()
	table := recentKeys.table.Value()
	if table == nil {
		table = new(keyTable)
		recentKeys.table = weak.Make(table)
	}
	for key, v := range m {
		if recent := &table[maphash.String(keySeed, key)%uint64(len(table))]; *recent == key {
			m[*recent] = v // An assignment also replaces the stored key.
		} else {
			*recent = key
		}
	}
}

// scratchMaps holds empty maps for cacheFields.seriesCur, by the logarithm of their capacity.
var scratchMaps [sharedBits + 2]sync.Pool

func (s *ScrapeCache) scratchPool() *sync.Pool {
	n := len(s.c.seriesPrev)
	if n == 0 || n > maxSharedSeries || len(s.c.seriesCur) > 0 {
		return nil
	}
	return &scratchMaps[bits.Len(uint(n*8/7))] // A map doubles when it is 7/8 full.
}

// ReleaseScratch passes the map of the current scrape's series on to other caches, because it is
// empty until the next scrape. The cache remains usable.
//
// Why: each cache keeps two maps for stale markers, although it needs one between scrapes.
//
// Relies on: the layout of the cache, and the loop reaching seriesCur only through the cache.
//
// If that changes: Control rejects another layout. A second reference would be a data race.
//
// Tests: TestScrapeCachesShareMemory in monitor/scrape.
//
// Upstream fix: track staleness in the cache entries, without maps.
//
// In Prometheus 3.17.0-rc.0, seriesCur and seriesPrev are slices of hashes, so there is no map to
// release.
func (s *ScrapeCache) ReleaseScratch() {
	if pool := s.scratchPool(); pool != nil {
		pool.Put(s.c.seriesCur)
		s.c.seriesCur = map[storage.SeriesRef]*cacheEntry{}
	}
}

// AcquireScratch undoes ReleaseScratch, so that the next scrape does not have to grow a map.
func (s *ScrapeCache) AcquireScratch() {
	if pool := s.scratchPool(); pool != nil {
		if m, ok := pool.Get().(map[storage.SeriesRef]*cacheEntry); ok {
			s.c.seriesCur = m
		}
	}
}
