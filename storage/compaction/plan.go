// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package compaction selects the blocks of a storage.Store to compact next, and decides whether a
// rewrite of local or uploaded blocks is worth its cost (cost*.go). It does no I/O, so it can be
// tested without real blocks.
package compaction

import (
	"cmp"
	"iter"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
)

// Partition is the time span of the smallest blocks, in milliseconds. It equals Prometheus's
// default block duration.
const Partition = int64(2 * time.Hour / time.Millisecond)

// Block describes a block to the planner. MaxTime is exclusive.
type Block struct {
	ID               ulid.ULID
	MinTime, MaxTime int64
	Bytes            int64
	// These sizes are optional. See Size.
	DeadBytes, IndexBytes, TableBytes int64
}

func (b Block) size() Size {
	return Size{Bytes: b.Bytes, DeadBytes: b.DeadBytes, IndexBytes: b.IndexBytes, TableBytes: b.TableBytes}
}

const (
	// maxHotBlocks is the number of blocks at which a partition that is still receiving samples is
	// compacted. Memtables are frozen about every half hour, so a partition is compacted about once
	// while it fills, and once more when it is complete.
	maxHotBlocks = 4
	// minDominantBytes is the size up to which a block is cheap enough to rewrite at any time.
	minDominantBytes = 8 << 20
	// levelFactor is the ratio between the window widths of consecutive levels: 2h, 6h, 18h and so
	// on, as in Prometheus.
	levelFactor = 3
	// maxInputs limits the blocks of one compaction, because each needs memory for its readers.
	maxInputs = 32
	// rangeTolerance is the inverse of the share by which the bounds of two blocks may differ if they
	// are to count as covering the same time range.
	rangeTolerance = 8
)

// MaxSpan returns the maximum time span of a compacted block, which never exceeds most. As in
// Prometheus, it is a tenth of the retention period (now minus cutoff), because a block stays on
// disk until all of it has expired. A short retention does not lower it below the first level, 6h.
func MaxSpan(most time.Duration, now, cutoff int64) time.Duration {
	if cutoff == math.MinInt64 || now < cutoff {
		return most
	}
	tenth := max((now-cutoff)/10, Partition*levelFactor)
	return time.Duration(min(most.Milliseconds(), tenth)) * time.Millisecond
}

// NextWithin returns the blocks to compact next into at most maxBytes, or nil. It also compacts
// blocks that fit in no window, if that hardly widens them. The blocks must be sorted by MinTime. now
// is the highest timestamp of any block, global is the retention cutoff, and cutoffs are those of the
// rules of the retention policy.
//
// Prometheus's planner is not used because it compacts every overlap immediately, even among the
// newest blocks. Each out-of-order sample would then cause a rewrite of the block that it falls
// into.
func NextWithin(blocks []Block, now int64, maxSpan time.Duration, maxBytes, global int64, cutoffs []int64) []ulid.ULID {
	if p := planExpiring(blocks, now, maxSpan.Milliseconds(), maxBytes, global, cutoffs); len(p) > 0 {
		return p
	}
	return planSameRange(blocks, maxBytes)
}

func planWindows(blocks []Block, now, maxSpan, maxBytes int64) []ulid.ULID {
	if p := planPartitions(blocks, now, maxBytes); len(p) > 0 {
		return p
	}
	return planLevels(blocks, now, maxSpan, maxBytes)
}

// planPartitions selects the blocks of one partition. It needs two blocks if the partition is
// complete and cold, and maxHotBlocks otherwise.
func planPartitions(blocks []Block, now, maxBytes int64) []ulid.ULID {
	for start, group := range windows(blocks, Partition) {
		hot := start+Partition+Partition/2 > now
		if hot {
			group = withoutDominant(group)
		}
		if hot && len(group) < maxHotBlocks {
			continue
		}
		if p := choose(group, maxBytes); len(p) > 0 {
			return p
		}
	}
	return nil
}

// withoutDominant removes each block that is larger than all smaller blocks together. A node that is
// short of memory flushes hundreds of times per partition, and would otherwise rewrite the whole
// partition after every few flushes. The number of blocks that are left out is logarithmic.
func withoutDominant(group []Block) []Block {
	slices.SortStableFunc(group, func(a, b Block) int { return cmp.Compare(b.Bytes, a.Bytes) })
	var rest int64
	for _, b := range group {
		rest += b.Bytes
	}
	for len(group) > 0 && group[0].Bytes > max(rest-group[0].Bytes, minDominantBytes) {
		rest -= group[0].Bytes
		group = group[1:]
	}
	return group
}

// planLevels selects blocks of one complete window for compaction into a larger block.
func planLevels(blocks []Block, now, maxSpan, maxBytes int64) []ulid.ULID {
	for w := Partition * levelFactor; w <= maxSpan; w *= levelFactor {
		for start, group := range windows(blocks, w) {
			if start+w+Partition > now {
				continue
			}
			if p := choose(group, maxBytes); len(p) > 0 {
				return p
			}
		}
	}
	return nil
}

// planSameRange selects blocks that are wider than a partition and cover about the same time range.
// Repeated imports and out-of-order writes produce them, and they would pile up if no window
// contains them.
func planSameRange(blocks []Block, maxBytes int64) []ulid.ULID {
	for i, first := range blocks {
		span := first.MaxTime - first.MinTime
		if span <= Partition {
			continue
		}
		tolerance := span / rangeTolerance
		var group []Block
		for _, b := range blocks[i:] {
			if b.MinTime > first.MinTime+tolerance {
				break
			}
			if first.MaxTime-tolerance <= b.MaxTime && b.MaxTime <= first.MaxTime+tolerance {
				group = append(group, b)
			}
		}
		if p := choose(group, maxBytes); len(p) > 0 {
			return p
		}
	}
	return nil
}

// choose returns the blocks of a group that are worth compacting and fit in maxBytes, or nil.
func choose(group []Block, maxBytes int64) []ulid.ULID {
	for part := range slices.Chunk(Select(group, Block.size, maxBytes), maxInputs) {
		chosen := Worthwhile(part, Block.size)
		if len(chosen) > 0 {
			return ids(chosen)
		}
	}
	return nil
}

// windows groups blocks by the aligned window of width w that fully contains them, and yields the
// start and the blocks of each window in time order.
func windows(blocks []Block, w int64) iter.Seq2[int64, []Block] {
	groups := map[int64][]Block{}
	for _, b := range blocks {
		k := Window(b.MinTime, w)
		if b.MaxTime <= (k+1)*w {
			groups[k] = append(groups[k], b)
		}
	}
	return func(yield func(int64, []Block) bool) {
		for _, k := range slices.Sorted(maps.Keys(groups)) {
			if !yield(k*w, groups[k]) {
				return
			}
		}
	}
}

func ids(group []Block) []ulid.ULID {
	out := make([]ulid.ULID, len(group))
	for i, b := range group {
		out[i] = b.ID
	}
	return out
}

// Window returns the number of the aligned window of width w that contains t, which is t/w rounded
// toward negative infinity.
func Window(t, w int64) int64 {
	q := t / w
	if t%w != 0 && t < 0 {
		q--
	}
	return q
}
