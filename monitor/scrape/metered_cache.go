// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"sync"
	"sync/atomic"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/monitor/scrape/ingest"
)

// unusedMetadataEntries is how many more metadata entries than series a cache may keep when memory is
// scarce. Beyond that, most of them describe dropped series.
const unusedMetadataEntries = 1000

// cacheTotals holds the memory of all scrape caches of a node. Safe for concurrent use.
type cacheTotals struct {
	policy *memory.Policy

	needed  atomic.Int64 // The bytes of stored series and metadata.
	dropped atomic.Int64 // The bytes of dropped series, which only save CPU time.
	caches  atomic.Int64
}

// hasPlenty reports whether the caches may hold extra more bytes that they could do without.
func (t *cacheTotals) hasPlenty(extra int64) bool {
	held := t.dropped.Load()
	return held+extra <= t.policy.DiscardableAllowance(held)
}

// meteredCache keeps the scrape cache of one target within the memory policy. Dropped series are
// cached only while there is plenty of memory. Stored series must be cached, because they need stale
// markers.
type meteredCache struct {
	// mu is held during each use. Two goroutines can have the same loop for a moment, if it takes over the
	// key of a removed target that differs only in its interval or timeout.
	mu sync.Mutex
	*ingest.Cache
	totals          *cacheTotals
	counted         bool  // Whether it is one of totals.caches.
	needed, dropped int64 // This cache's part of the totals.
	metadata        int64 // The part of needed for the metadata of earlier scrapes.
	skipsDropped    bool

	// The sizes of the last scrape, which predict those of the next.
	lastBodyBytes, lastParseBytes int64
}

func (c *meteredCache) setTotals(needed, dropped int64) {
	c.totals.needed.Add(needed - c.needed)
	c.totals.dropped.Add(dropped - c.dropped)
	c.needed, c.dropped = needed, dropped
}

// release removes the cache from the totals, after its last scrape.
func (c *meteredCache) release() {
	c.setTotals(0, 0)
	if c.counted {
		c.counted = false
		c.totals.caches.Add(-1)
	}
}

// exceedsShare reports whether the caches are full, and this one is larger than its equal share.
func (c *meteredCache) exceedsShare() bool {
	allowance := c.totals.policy.OverdraftAllowance(memory.ScrapeCache)
	equalShare := allowance / c.totals.caches.Load()
	return c.totals.needed.Load() > allowance && c.needed > max(equalShare, meterStepBytes)
}

// startScrape decides whether the dropped series are cached, by the size of those of the last scrape.
func (c *meteredCache) startScrape() {
	if !c.counted {
		c.counted = true
		c.totals.caches.Add(1)
	}
	skipped := c.Size().Skipped
	c.skipDropped((c.dropped > 0 || c.skipsDropped) && !c.totals.hasPlenty(skipped))
}

func (c *meteredCache) skipDropped(skip bool) {
	c.skipsDropped = skip
	c.SkipDropped(skip)
}

// reportGrowth updates the totals during a scrape, if the cache has grown by a step. It stops caching
// dropped series if memory has become scarce, and reports whether the needed part has grown.
func (c *meteredCache) reportGrowth() bool {
	size := c.Size()
	if size.Dropped > c.dropped+meterStepBytes {
		c.skipDropped(!c.totals.hasPlenty(size.Dropped - c.dropped))
		c.setTotals(c.needed, size.Dropped)
	}
	needed := size.Series + c.metadata // New metadata counts for the scrape, because its end may drop it.
	if needed <= c.needed+meterStepBytes {
		return false
	}
	c.setTotals(needed, c.dropped)
	return true
}

// finishScrape updates the totals. A rejected scrape has marked all series of the target as stale,
// so it leaves nothing in the cache.
func (c *meteredCache) finishScrape(rejected bool) {
	if rejected {
		c.Reset()
	}
	size := c.Size()
	c.metadata = size.Metadata
	c.setTotals(size.Series+size.Metadata, size.Dropped)

	unused := c.LengthMetadata() > size.Kept+unusedMetadataEntries && !c.totals.hasPlenty(size.Metadata)
	excessive := size.Metadata > size.Series && c.exceedsShare()
	if unused || excessive {
		c.ForgetMetadata()
		c.metadata = 0
		c.setTotals(size.Series, size.Dropped)
	}
}
