// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/internal/util/memory"
)

const (
	// A cache is measured again once it may have changed by 1/driftDivisor, which bounds the cost
	// for each added or removed series.
	driftDivisor = 16
	// unusedMetadataEntries is how many more metadata entries than series a cache can have before its
	// metadata counts as discardable, because most of it describes dropped series.
	unusedMetadataEntries = 1000
)

// cacheTotals holds the memory of all scrape caches of a node. Safe for concurrent use.
type cacheTotals struct {
	policy *memory.Policy
	// stored returns the storage's copy of a label set.
	stored func(labels.Labels) (labels.Labels, bool)

	bytes       atomic.Int64
	discardable atomic.Int64 // The part of bytes that only saves CPU time.
	caches      atomic.Int64
}

// cacheAccount is the contribution of one cache to the totals. It outlives the cache.
type cacheAccount struct {
	totals             *cacheTotals
	bytes, discardable atomic.Int64
	closed             atomic.Bool
}

func (t *cacheTotals) open() *cacheAccount {
	t.caches.Add(1)
	return &cacheAccount{totals: t}
}

func (a *cacheAccount) set(bytes, discardable int64) {
	a.totals.bytes.Add(bytes - a.bytes.Swap(bytes))
	a.totals.discardable.Add(discardable - a.discardable.Swap(discardable))
}

// close is idempotent.
func (a *cacheAccount) close() {
	if !a.closed.Swap(true) {
		a.set(0, 0)
		a.totals.caches.Add(-1)
	}
}

// mayDiscardable reports whether the cache may hold the given discardable bytes.
func (a *cacheAccount) mayDiscardable(bytes int64) bool {
	held := a.totals.discardable.Load()
	return held-a.discardable.Load()+bytes <= a.totals.policy.DiscardableAllowance(held)
}

// exceedsShare reports whether the caches are full, and this one is larger than its equal share.
func (a *cacheAccount) exceedsShare() bool {
	t := a.totals
	allowance := t.policy.OverdraftAllowance(memory.ScrapeCache)
	return t.bytes.Load()-t.discardable.Load() > allowance &&
		a.bytes.Load()-a.discardable.Load() > max(allowance/max(t.caches.Load(), 1), meterStepBytes)
}

// meteredCache keeps the scrape cache of one loop within the memory policy. Dropped series are cached
// only while there is plenty of memory. Stored series must be cached, because they need stale
// markers. Not safe for concurrent use.
type meteredCache struct {
	cache   *prompatch.ScrapeCache
	account *cacheAccount

	// size is the result of the last measurement, plus estimates for the entries added since.
	size       prompatch.CacheSize
	measured   prompatch.CacheLen // The entries at the last measurement.
	drift      int64              // The bytes added since the last measurement.
	age, retry int                // Scrapes since the last measurement, and until the next attempt to share labels.

	// The state of the running scrape.
	before                    prompatch.CacheLen
	addedSeries, addedDropped int
	grown                     bool  // Whether series were added since the last call of reportGrowth.
	unreported                int64 // The bytes of dropped series that the account does not have yet.
	keepDropped               bool
	skippedBytes              int64 // The size that the dropped series would have had in the cache.
}

// startScrape decides whether this scrape caches dropped series.
func (c *meteredCache) startScrape() {
	c.cache.AcquireScratch()
	wanted := max(c.size.Dropped, c.skippedBytes)
	c.keepDropped = wanted == 0 || c.account.mayDiscardable(wanted)
	if !c.keepDropped {
		c.forgetDropped()
	}
	c.before, c.addedSeries, c.addedDropped, c.skippedBytes, c.grown = c.cache.Len(), 0, 0, 0, false
}

func (c *meteredCache) forgetDropped() {
	c.cache.ForgetDropped()
	c.skippedBytes += c.size.Dropped
	c.keepDropped, c.size.Dropped, c.measured.Dropped = false, 0, 0
	c.updateAccount()
}

// add accounts for a series that the loop is about to cache. result is empty for a dropped series.
func (c *meteredCache) add(exposed, result labels.Labels) {
	// The key is the exposed text, which has quotes and commas instead of lengths.
	key := int64(exposed.ByteSize()) * 9 / 8
	switch {
	case !result.IsEmpty():
		own := int64(result.ByteSize())
		c.size.Labels += own
		c.size.Series += prompatch.CachedSeriesBytes + key + own
		c.drift += prompatch.CachedSeriesBytes + key + own
		c.addedSeries++
		c.grown = true
	case !c.keepDropped:
		c.skippedBytes += prompatch.CachedDroppedBytes + key
		c.cache.ForgetDropped()
	default:
		c.size.Dropped += prompatch.CachedDroppedBytes + key
		c.drift += prompatch.CachedDroppedBytes + key
		c.addedDropped++
		if c.unreported += prompatch.CachedDroppedBytes + key; c.unreported > meterStepBytes {
			if c.updateAccount(); !c.account.mayDiscardable(c.size.Dropped) {
				c.forgetDropped()
			}
		}
	}
}

// reportGrowth returns an error if the cache has grown beyond its share.
func (c *meteredCache) reportGrowth() error {
	if !c.grown {
		return nil
	}
	c.grown = false
	if c.updateAccount(); c.account.exceedsShare() {
		return lowMemoryError("the scrape caches of this node are full, and this target's is among the largest (%s)", formatBytes(c.size.Series))
	}
	return nil
}

func (c *meteredCache) updateAccount() {
	discardable := c.size.Dropped
	if c.hasUnusedMetadata() {
		discardable += c.size.Metadata
	}
	c.account.set(c.size.Series+c.size.Dropped+c.size.Metadata, discardable)
	c.unreported = 0
}

func (c *meteredCache) hasUnusedMetadata() bool {
	return c.measured.Metadata > c.measured.Series+unusedMetadataEntries
}

// finishScrape updates the account. A rejected scrape has marked all series of the target as stale,
// so it leaves nothing in the cache.
func (c *meteredCache) finishScrape(rejected bool) {
	c.cache.RecordPeak(c.before, c.addedSeries, c.addedDropped)
	if !c.keepDropped {
		c.cache.ForgetDropped()
	}
	if rejected {
		c.cache.Reset()
	}
	if c.age++; rejected || c.isOutdated() {
		c.measure()
	}
	c.cache.ReleaseScratch()
	c.updateAccount()
	if c.hasUnusedMetadata() && !c.account.mayDiscardable(c.account.discardable.Load()) ||
		c.size.Metadata > c.size.Series && c.account.exceedsShare() {
		c.cache.ForgetMetadata()
		c.size.Metadata, c.measured.Metadata, c.measured.MetadataText = 0, 0, 0
		c.updateAccount()
	}
}

// isOutdated reports whether the cache should be measured again.
func (c *meteredCache) isOutdated() bool {
	differs := func(a, b int) bool { return max(a-b, b-a) > b/driftDivisor }
	now, then := c.cache.Len(), c.measured
	threshold := c.account.bytes.Load() / driftDivisor
	return c.drift > threshold || c.size.Labels > threshold && c.age >= c.retry ||
		differs(now.Series, then.Series) || differs(now.Dropped, then.Dropped) ||
		differs(now.Metadata, then.Metadata) || differs(now.MetadataText, then.MetadataText)
}

func (c *meteredCache) measure() {
	// A follower stores new series a moment after the commit. In island mode it never does, so the
	// attempts to share their labels back off.
	if c.drift > 0 {
		c.retry = 1
	} else {
		c.retry = 2*c.retry + 1
	}
	c.size = c.cache.Compact(c.account.totals.stored)
	c.measured, c.drift, c.age = c.cache.Len(), 0, 0
}
