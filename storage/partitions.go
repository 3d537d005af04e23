// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/deucaliondb/deucalion/storage/compaction"
)

// denseChunks is the number of chunks per partition from which a tier is not searched for empty
// partitions, because visiting them costs little compared with reading the tier.
const denseChunks = 1000

// Partitions returns the partitions that may contain samples, numbered as by compaction.Window with width
// compaction.Partition. The value is true if the partition may have received samples after the log
// position since (see SetPosition). Deletes do not count as changes.
//
// The result grows with the samples and not with the time between them, so one sample in 1970 adds
// one partition.
func (s *storeState) Partitions(since uint64) map[int64]bool {
	all := map[int64]bool{}
	oldest := compaction.Window(s.cutoff.Load(), compaction.Partition)
	for _, x := range s.extents(since) {
		for _, p := range x.partitions() {
			if p >= oldest {
				all[p] = all[p] || x.changed
			}
		}
	}
	return all
}

// extent is the range of partitions that a tier spans.
type extent struct {
	first, last int64
	changed     bool
	// occupied holds the partitions with samples, once the tier has been searched.
	occupied *atomic.Pointer[[]int64]
	tier     tier
	reader   *tierReader // Open if the tier is yet to be searched.
}

// extents returns the extent of each tier. The caller must call partitions on each, which reads the
// tier without holding s.mu.
func (s *storeState) extents(since uint64) (all []extent) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	add := func(t tier, numChunks int64, changed bool, occupied *atomic.Pointer[[]int64]) {
		x := extent{
			first: compaction.Window(t.mint, compaction.Partition), last: compaction.Window(t.maxt, compaction.Partition),
			changed: changed, occupied: occupied, tier: t,
		}
		inner := x.last - x.first - 1
		if numChunks < denseChunks*inner && occupied.Load() == nil && !s.closed {
			if r, err := t.open(); err == nil {
				x.reader = &r
			}
		}
		all = append(all, x)
	}
	for _, b := range s.blocks {
		add(b.viewLocked().tier(s.Expiry()), int64(b.Meta().Stats.NumChunks), b.Files.Pos == 0 || b.Files.Pos > since, &b.occupied)
	}
	for _, m := range s.memtablesLocked() {
		t := tier{r: m.Reader(math.MinInt64, math.MaxInt64), m: m}
		if t.mint, t.maxt = m.Bounds(); t.mint <= t.maxt {
			m.acquire()
			_, numChunks := m.Counts()
			add(t, int64(numChunks), true, new(atomic.Pointer[[]int64]))
		}
	}
	return all
}

// partitions returns the partitions of the extent that are not known to be empty, and releases its
// tier.
func (x extent) partitions() (all []int64) {
	defer x.tier.m.release()
	if x.reader != nil {
		found, err := x.reader.occupiedPartitions(int(x.last - x.first + 1))
		if errors.Join(err, x.reader.Close()) == nil {
			x.occupied.Store(&found)
		}
	}
	if found := x.occupied.Load(); found != nil {
		return *found
	}
	for p := x.first; p <= x.last; p++ {
		all = append(all, p)
	}
	return all
}

// occupiedPartitions returns the partitions that have samples, including deleted ones. spanned is
// the number of partitions that the tier spans.
func (o tierReader) occupiedPartitions(spanned int) ([]int64, error) {
	name, value := index.AllPostingsKey()
	postings, err := o.index.Postings(context.Background(), name, value)
	if err != nil {
		return nil, err
	}
	found := map[int64]bool{}
	var ls labels.ScratchBuilder
	var metas []chunks.Meta
	for len(found) < spanned && postings.Next() {
		if err := o.index.Series(postings.At(), &ls, &metas); err != nil {
			return nil, err
		}
		for _, m := range metas {
			if err := o.addPartitions(found, m); err != nil {
				return nil, err
			}
		}
	}
	return slices.Collect(maps.Keys(found)), postings.Err()
}

func (o tierReader) addPartitions(found map[int64]bool, m chunks.Meta) error {
	first, last := compaction.Window(m.MinTime, compaction.Partition), compaction.Window(m.MaxTime, compaction.Partition)
	if last-first <= 1 {
		found[first], found[last] = true, true
		return nil
	}
	it, err := o.iterator(m)
	if err != nil {
		return err
	}
	for it.Next() != chunkenc.ValNone {
		found[compaction.Window(it.AtT(), compaction.Partition)] = true
	}
	return it.Err()
}
