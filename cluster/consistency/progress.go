// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package consistency

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

const (
	// Besides the newest partition, a scheduled check reads at most this many partitions with
	// samples, and stops after the partition that reaches this number of samples.
	maxBacklogPartitions = 12
	maxBacklogSamples    = 500e6
	// maxCheckedRanges bounds the replicated state. Beyond it, the shortest ranges are checked again.
	maxCheckedRanges = 256
)

var progressKey = kv.BindJSON[checkState](kv.DigestProgress)

// checkState is the replicated state of the scheduled check.
type checkState struct {
	// Checked holds the partitions that were equal on all members, and had not changed by Index.
	Checked rangeSet `json:"checked"`
	Index   uint64   `json:"index"`
	// Cursor is the timestamp below which the backlog continues. It moves back in time and wraps
	// around, so a range that keeps changing or timing out cannot starve the others.
	Cursor int64 `json:"cursor"`
	// Started is the start of the latest check.
	Started time.Time `json:"started"`
	// Behind is set if the backlog did not fit into that check.
	Behind bool `json:"behind"`
	// Unfinished counts the checks that have started since the last one that was not Incomplete.
	Unfinished int `json:"unfinished"`
}

// localData describes the samples of the local node.
type localData struct {
	// settled covers the partitions that accept no more appends. It may be empty.
	settled entry.TimeRange
	blocks  []tsdb.BlockMeta
}

// invalidate removes the partitions that the edits may have changed from p.Checked, and those that
// accept appends again because the out-of-order window was widened or the clocks were set back.
func (p *checkState) invalidate(edits []fsm.Edit, data localData) {
	p.Checked = p.Checked.within(math.MinInt64, data.settled.Maxt)
	for _, e := range edits {
		p.Checked = p.Checked.without(data.changedBy(e)...)
	}
	for len(p.Checked) > maxCheckedRanges {
		p.Checked = p.Checked.without(slices.MinFunc(p.Checked, func(a, b entry.TimeRange) int {
			return cmp.Compare(a.Maxt-a.Mint, b.Maxt-b.Mint)
		}))
	}
}

// changedBy returns the partitions that an edit may have changed. Most deletes name no time range,
// but a delete cannot have matched a block that is older than the delete and has no tombstones.
func (d localData) changedBy(e fsm.Edit) rangeSet {
	var intact, others rangeSet
	for _, b := range d.blocks {
		x := partitions(b.MinTime, b.MaxTime-1)
		predatesDelete := int64(b.ULID.Time()) < e.DeletedAt.UnixMilli()
		if predatesDelete && b.Stats.NumTombstones == 0 {
			intact = append(intact, x)
		} else {
			others = append(others, x)
		}
	}
	named := partitions(e.Range.Mint, e.Range.Maxt)
	return rangeSet{named}.without(intact...).with(others...).within(named.Mint, named.Maxt)
}

// backlog returns the settled partitions that have to be checked.
func (p *checkState) backlog(data localData) rangeSet {
	return rangeSet{}.with(data.settled).without(p.Checked...)
}

// next returns the ranges for the next check and advances the cursor. The newest partition comes
// first, then the ranges with findings, so that a repair clears them, and then the backlog.
func (p *checkState) next(data localData, found rangeSet) rangeSet {
	backlog, end := p.backlog(data), data.settled.Maxt
	s := selection{data: data, ranges: backlog.within(end-compaction.Partition+1, end)}
	s.fill(found.within(math.MinInt64, end))
	for _, part := range []rangeSet{backlog.within(math.MinInt64, p.Cursor-1), backlog} {
		if oldest, ok := s.fill(part); ok {
			p.Cursor = oldest
		}
	}
	return s.ranges
}

// selection collects the ranges of one check.
type selection struct {
	data       localData
	ranges     rangeSet
	partitions int
	samples    float64
}

// fill adds the candidates, newest first, until the selection is full. It returns the oldest
// timestamp that it has added, if any.
func (s *selection) fill(candidates rangeSet) (oldest int64, ok bool) {
	for s.partitions < maxBacklogPartitions && s.samples < maxBacklogSamples && len(s.ranges) < entry.MaxDigestRanges {
		candidates = candidates.without(s.ranges...)
		if len(candidates) == 0 {
			break
		}
		x := s.data.newestPartition(candidates[len(candidates)-1])
		s.ranges = s.ranges.with(x)
		s.partitions++
		s.samples += blockfile.EstimateSamples(s.data.blocks, x.Mint, x.Maxt)
		oldest, ok = x.Mint, true
	}
	return oldest, ok
}

// newestPartition returns the end of x, from its newest partition that has a block. The time without
// blocks costs next to nothing, but is included because another member may have samples there.
func (d localData) newestPartition(x entry.TimeRange) entry.TimeRange {
	for _, b := range d.blocks {
		if b.MinTime <= x.Maxt {
			newest := min(b.MaxTime-1, x.Maxt)
			x.Mint = max(x.Mint, partitionStart(newest))
		}
	}
	return x
}
