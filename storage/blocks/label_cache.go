// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"context"
	"slices"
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

// labelCache maps the series refs of one block to label sets. A Folder keeps only the newest one,
// because a node that is short of memory flushes many times within labelCacheTTL.
type labelCache struct {
	dir    string   // Identifies the block.
	refs   []uint32 // In ascending order.
	labels []labels.Labels
}

// CacheLabels caches the label sets in inMemory that belong to series of the block, for
// labelCacheTTL or until the next call for any block of the Folder. inMemory must be sorted.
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
	k := &labelCache{dir: b.Dir(), refs: make([]uint32, 0, n), labels: make([]labels.Labels, 0, n)}
	var s labels.ScratchBuilder
	var ls labels.Labels
	for all.Next() {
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
	f, dir := b.folder, b.Dir() // The timer must keep neither the block nor the cache in memory.
	f.labelCache.Store(k)
	time.AfterFunc(labelCacheTTL, func() { f.dropLabelCache(dir) })
	return all.Err()
}

// cachedLabels returns the label cache of the block in dir, or nil if it has none.
func (f *Folder) cachedLabels(dir string) *labelCache {
	if k := f.labelCache.Load(); k != nil && k.dir == dir {
		return k
	}
	return nil
}

func (f *Folder) dropLabelCache(dir string) { f.labelCache.CompareAndSwap(f.cachedLabels(dir), nil) }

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
