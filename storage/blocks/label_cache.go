// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/index"
)

// For a few minutes after a flush, a query for recent data reads each series from both the active
// memtable and the newest block. To avoid decoding the labels from the block's index, the block
// temporarily keeps the label sets that are in memory anyway.

// labelCacheTTL is how long labels stay cached. The default query lookback is five minutes.
const labelCacheTTL = 10 * time.Minute

// maxOlderCachedSeries limits the caches other than the newest, because a node that is short of
// memory flushes many times within labelCacheTTL. A cached series takes 20 bytes.
const maxOlderCachedSeries = 100_000

// labelCache maps the series refs of one block to label sets.
type labelCache struct {
	dir    string // Identifies the block.
	block  *Block
	refs   []uint32 // In ascending order.
	labels []labels.Labels
	expiry *time.Timer
}

// CacheLabels caches the label sets in inMemory that belong to series of the block, for
// labelCacheTTL or until newer caches displace them. inMemory must be sorted.
func (b *Block) CacheLabels(ctx context.Context, inMemory []labels.Labels) error {
	r, err := b.Index()
	if err != nil {
		return err
	}
	defer r.Close()
	name, value := index.AllPostingsKey()
	all, err := r.Postings(ctx, name, value)
	if err != nil {
		return err
	}
	n := min(len(inMemory), int(b.Meta().Stats.NumSeries))
	k := &labelCache{dir: b.Dir(), block: b, refs: make([]uint32, 0, n), labels: make([]labels.Labels, 0, n)}
	var s labels.ScratchBuilder
	var ls labels.Labels
	for all.Next() {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := r.Series(all.At(), &s, nil); err != nil {
			return err
		}
		s.Overwrite(&ls)
		for len(inMemory) > 0 && labels.Compare(inMemory[0], ls) < 0 {
			inMemory = inMemory[1:]
		}
		if len(inMemory) > 0 && labels.Equal(inMemory[0], ls) {
			k.refs, k.labels = append(k.refs, uint32(all.At())), append(k.labels, inMemory[0])
		}
	}
	k.expiry = time.AfterFunc(labelCacheTTL, b.folder.labelCaches.expirer(b.Dir()))
	b.folder.labelCaches.add(k)
	return all.Err()
}

// labelCaches holds the caches of a Folder. Safe for concurrent use.
type labelCaches struct {
	mu  sync.RWMutex
	all []*labelCache // Newest first.
}

func (c *labelCaches) add(k *labelCache) {
	c.mu.Lock()
	defer c.mu.Unlock()
	kept, series := []*labelCache{k}, 0
	for _, older := range c.all {
		if series += len(older.refs); series <= maxOlderCachedSeries {
			kept = append(kept, older)
		} else {
			older.expiry.Stop()
		}
	}
	c.all = kept
}

// get returns the cache of the block in dir, or nil if it has none.
func (c *labelCaches) get(dir string) *labelCache {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, k := range c.all {
		if k.dir == dir {
			return k
		}
	}
	return nil
}

// expirer returns the function for a cache's timer. It refers to neither the block nor the cache,
// because the runtime keeps stopped timers for a while.
func (c *labelCaches) expirer(dir string) func() {
	return func() {
		if k := c.get(dir); k != nil {
			k.block.releasePages() // Rules and instant queries no longer read the block.
		}
		c.drop(dir)
	}
}

func (c *labelCaches) drop(dir string) {
	if k := c.get(dir); k != nil {
		k.expiry.Stop()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all = slices.DeleteFunc(c.all, func(k *labelCache) bool { return k.dir == dir })
}

// Known returns the cached labels of a series, if there are any. at is a cursor for lookups in
// ascending ref order: pass 0 first, and then the value that the previous call returned.
func (x *indexReader) Known(ref storage.SeriesRef, at int) (labels.Labels, int, bool) {
	k := x.cache
	if k == nil {
		return labels.EmptyLabels(), 0, false
	}
	if at >= len(k.refs) || k.refs[at] != uint32(ref) {
		n, found := slices.BinarySearch(k.refs[min(at, len(k.refs)):], uint32(ref))
		if at = min(at, len(k.refs)) + n; !found {
			return labels.EmptyLabels(), at, false
		}
	}
	return k.labels[at], at + 1, true
}
