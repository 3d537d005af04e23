// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"hash/maphash"
	"math/bits"
	"sync"
	"weak"

	"github.com/prometheus/prometheus/storage"
)

// This file lets scrape caches share memory. CacheSize ignores the savings, because they depend on
// the other targets.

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
var scratchMaps [sharedBits + 3]sync.Pool

func (s *ScrapeCache) scratchPool() *sync.Pool {
	if s.peakSeries == 0 || s.peakSeries > maxSharedSeries || len(s.c.seriesCur) > 0 {
		return nil
	}
	return &scratchMaps[bits.Len64(uint64(mapSlots(s.peakSeries)))]
}

// ReleaseScratch passes the map of the current scrape's series on to other caches, because it is
// empty until the next scrape. The cache remains usable.
//
// Why: each cache keeps two maps for stale markers, although it needs one between scrapes.
//
// Relies on: the layout of the cache, and the loop reaching seriesCur only through the cache.
//
// If that changes: Intercept rejects another layout. A second reference would be a data race.
//
// Tests: TestScrapeCachesShareMemory in monitor/scraper.
//
// Upstream fix: track staleness in the cache entries, without maps.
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
