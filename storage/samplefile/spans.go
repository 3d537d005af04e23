// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package samplefile

import (
	"maps"
	"slices"

	"github.com/deucaliondb/deucalion/storage/compaction"
)

const (
	// blockRange is one of TSDB's compaction ranges, 18 hours in milliseconds. It is short enough for
	// retention to free the disk in steps, and long enough that a year needs fewer than 500 blocks.
	blockRange = 9 * compaction.Partition
	// longestCompactionRange is the range up to which a node compacts by default, about 20 days.
	longestCompactionRange = 27 * blockRange
	// maxJoinedSamples keeps a block that is longer than blockRange at a few MiB.
	maxJoinedSamples = 1 << 20
)

// timeRange includes both of its ends.
type timeRange struct{ mint, maxt int64 }

func (r timeRange) join(other timeRange) timeRange {
	return timeRange{min(r.mint, other.mint), max(r.maxt, other.maxt)}
}

// span describes the samples of one block.
type span struct {
	timeRange
	samples int
}

// spans decides which blocks a Sorter writes.
type spans struct {
	byWindow map[int64]*span // For each aligned window of blockRange that has samples.
	latest   *span           // That of the latest sample.
}

func (s *spans) add(t int64) {
	if s.latest == nil || t < s.latest.mint || t > s.latest.maxt {
		window := compaction.Window(t, blockRange)
		s.latest = s.byWindow[window]
		if s.latest == nil {
			s.latest = &span{timeRange: timeRange{t, t}}
			s.byWindow[window] = s.latest
		}
		s.latest.timeRange = s.latest.join(timeRange{t, t})
	}
	s.latest.samples++
}

// blocks returns the blocks, oldest first. It joins small neighbors, because each block costs every
// node files and memory.
func (s *spans) blocks() (blocks []span) {
	windows := slices.Sorted(maps.Keys(s.byWindow))
	for _, window := range windows {
		next := *s.byWindow[window]
		if len(blocks) == 0 {
			blocks = append(blocks, next)
			continue
		}
		last := &blocks[len(blocks)-1]
		joined := span{last.join(next.timeRange), last.samples + next.samples}
		newest := s.byWindow[windows[len(windows)-1]].maxt
		if joined.fitsOneBlock(newest) {
			*last = joined
		} else {
			blocks = append(blocks, next)
		}
	}
	return blocks
}

// fitsOneBlock reports whether s is small, and lies in one aligned window. The windows of old samples
// grow up to a tenth of their age, which is at most a tenth of any retention that keeps them.
func (s span) fitsOneBlock(newest int64) bool {
	width := longestCompactionRange
	for 3*width <= (newest-s.maxt)/10 {
		width *= 3
	}
	return s.samples <= maxJoinedSamples && compaction.Window(s.mint, width) == compaction.Window(s.maxt, width)
}
