// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/internal/prompatch"
)

const (
	// A cache shares its memory again once 1/shareDivisor of it has changed, which bounds the cost
	// for each added or removed series.
	shareDivisor = 16
	// unusedMetadataEntries is how many more metadata entries than series a cache may keep when memory
	// is scarce. Beyond that, most of them describe dropped series.
	unusedMetadataEntries = 1000
)

// cacheTotals holds the memory of all scrape caches of a node. Safe for concurrent use.
type cacheTotals struct {
	policy *memory.Policy
	// stored returns the storage's copy of a label set.
	stored func(labels.Labels) (labels.Labels, bool)

	needed  atomic.Int64 // The bytes of stored series and metadata.
	dropped atomic.Int64 // The bytes of dropped series, which only save CPU time.
	caches  atomic.Int64
}

// meteredCache keeps the scrape cache of one target within the memory policy. Dropped series are
// cached only while there is plenty of memory. Stored series must be cached, because they need stale
// markers. Not safe for concurrent use.
type meteredCache struct {
	*prompatch.ScrapeCache
	totals          *cacheTotals
	needed, dropped atomic.Int64 // This cache's part of the totals.

	// Both count deleted entries until the next call of share.
	size    prompatch.CacheSize
	entries int

	unshared     int64 // The bytes that share has not seen or could not share.
	skippedBytes int64 // The size of the dropped series if they are not being cached, or else 0.
	skipDropped  bool
}

func (c *meteredCache) setTotals(needed, dropped int64) {
	c.totals.needed.Add(needed - c.needed.Swap(needed))
	c.totals.dropped.Add(dropped - c.dropped.Swap(dropped))
}

// hasPlenty reports whether the caches may hold extra more bytes that they could do without.
func (t *cacheTotals) hasPlenty(extra int64) bool {
	held := t.dropped.Load()
	return held+extra <= t.policy.DiscardableAllowance(held)
}

// exceedsShare reports whether the caches are full, and this one is larger than its equal share.
func (c *meteredCache) exceedsShare() bool {
	allowance := c.totals.policy.OverdraftAllowance(memory.ScrapeCache)
	equalShare := allowance / c.totals.caches.Load()
	return c.totals.needed.Load() > allowance && c.needed.Load() > max(equalShare, meterStepBytes)
}

func (c *meteredCache) metadataBytes() int64 { return c.size.Metadata + int64(c.Len().MetadataText) }

// report updates the totals, and stops caching dropped series if memory has become scarce.
func (c *meteredCache) report() {
	if c.size.Dropped > 0 && !c.totals.hasPlenty(c.size.Dropped-c.dropped.Load()) {
		c.ForgetDropped()
		c.skipDropped, c.skippedBytes, c.size.Dropped = true, c.size.Dropped, 0
	}
	c.setTotals(c.size.Series+c.metadataBytes(), c.size.Dropped)
}

// startScrape resumes caching dropped series if those of the last scrape would fit.
func (c *meteredCache) startScrape() {
	c.AcquireScratch()
	c.skipDropped = c.skipDropped && !c.totals.hasPlenty(c.skippedBytes)
	c.skippedBytes = 0
}

// add accounts for a series that the loop is about to cache. result is empty for a dropped series.
func (c *meteredCache) add(exposed, result labels.Labels) {
	// The key is the exposed text, which has quotes and commas instead of lengths.
	bytes := int64(exposed.ByteSize()) * 9 / 8
	switch {
	case !result.IsEmpty():
		bytes += prompatch.CachedSeriesBytes + int64(result.ByteSize())
		c.size.Series += bytes
	case c.skipDropped:
		c.skippedBytes += prompatch.CachedDroppedBytes + bytes
		c.ClearDropped()
		return
	default:
		bytes += prompatch.CachedDroppedBytes
		c.size.Dropped += bytes
		if c.size.Dropped > c.dropped.Load()+meterStepBytes {
			c.report()
		}
	}
	c.entries++
	c.unshared += bytes
}

// finishScrape updates the totals. A rejected scrape has marked all series of the target as stale,
// so it leaves nothing in the cache.
func (c *meteredCache) finishScrape(rejected bool) {
	if rejected {
		c.Reset()
	} else if c.skipDropped {
		c.ForgetDropped()
	}
	n := c.Len()
	resized := max(n.Entries()-c.entries, c.entries-n.Entries()) > c.entries/shareDivisor
	if resized || c.unshared > (c.size.Series+c.size.Dropped)/shareDivisor {
		c.share()
	}
	c.ReleaseScratch()
	c.report()

	unused := n.Metadata > n.Series+unusedMetadataEntries && !c.totals.hasPlenty(c.metadataBytes())
	excessive := c.metadataBytes() > c.size.Series && c.exceedsShare()
	if unused || excessive {
		c.ForgetMetadata()
		c.size.Metadata, c.entries = 0, c.Len().Entries()
		c.report()
	}
}

// share frees the memory that the cache does not need for itself. A follower stores new series a
// moment after the commit, so their labels may remain unshared until the next scrape.
func (c *meteredCache) share() {
	entries := c.Len().Entries()
	if entries < c.entries/3 {
		c.Shrink()
	}
	c.size = c.Share(c.totals.stored)
	c.entries, c.unshared = entries, c.size.Labels
}
