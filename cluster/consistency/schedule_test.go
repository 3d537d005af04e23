// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package consistency

import (
	"math"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

var allTime = entry.TimeRange{Mint: math.MinInt64, Maxt: math.MaxInt64}

// span returns the partitions [from, to).
func span(from, to int64) entry.TimeRange {
	return entry.TimeRange{Mint: from * compaction.Partition, Maxt: to*compaction.Partition - 1}
}

// dataOf returns one block for each range, with the given number of samples per partition.
func dataOf(samples int64, ranges ...entry.TimeRange) localData {
	d := localData{settled: entry.TimeRange{Mint: ranges[0].Mint, Maxt: ranges[len(ranges)-1].Maxt}}
	for _, x := range ranges {
		stats := tsdb.BlockStats{NumSamples: uint64((x.Maxt + 1 - x.Mint) / compaction.Partition * samples)}
		d.blocks = append(d.blocks, tsdb.BlockMeta{MinTime: x.Mint + 7, MaxTime: x.Maxt - 7, Stats: stats})
	}
	return d
}

// pass returns the ranges of a check that finds no difference.
func (p *checkState) pass(data localData, edits ...fsm.Edit) rangeSet {
	p.invalidate(edits, data)
	ranges := p.next(data, nil)
	p.Checked = p.Checked.with(ranges...)
	return ranges
}

func TestEachPartitionIsCheckedOnce(t *testing.T) {
	var p checkState
	data := dataOf(1, span(-10, 20))
	for _, want := range []rangeSet{{span(-10, 0), span(17, 20)}, {span(5, 17)}, {span(0, 5)}, nil} {
		require.Equal(t, want, p.pass(data))
	}
	for i := range int64(100) { // The retention cutoff moves along.
		data = dataOf(1, span(i-9, i+21))
		require.Equal(t, rangeSet{span(i+20, i+21)}, p.pass(data))
		require.Empty(t, p.pass(data))
	}
	require.Empty(t, p.pass(dataOf(1, span(90, 115))), "a wider out-of-order window")
	require.Equal(t, rangeSet{span(115, 120)}, p.pass(data), "late samples may have arrived")
	require.Equal(t, rangeSet{span(95, 96)}, p.next(data, rangeSet{span(95, 96)}), "a finding is checked again")
}

func TestWorkOfOneCheckIsBounded(t *testing.T) {
	require.Equal(t, rangeSet{span(98, 100)}, new(checkState).pass(dataOf(960e6, span(0, 100))))
	require.Equal(t, rangeSet{span(98, 100)}, new(checkState).next(dataOf(960e6, span(0, 100)), rangeSet{allTime}))
	require.Equal(t, rangeSet{span(0, 1e5)}, new(checkState).pass(dataOf(1, span(0, 2), span(1e5-2, 1e5))), "a gap is free")
}

func TestRepeatedEditsDoNotStarveTheBacklog(t *testing.T) {
	var p checkState
	var seen rangeSet
	for range 10 {
		seen = seen.with(p.pass(dataOf(1, span(0, 120)), fsm.Edit{Range: allTime})...)
	}
	require.Equal(t, rangeSet{span(0, 120)}, seen)
}

func TestScatteredEditsDrain(t *testing.T) {
	data, p := dataOf(1, span(0, 1200)), checkState{Checked: rangeSet{span(0, 1200)}}
	for i := range int64(600) {
		p.invalidate([]fsm.Edit{{Range: span(2*i, 2*i+1)}}, data)
	}
	require.Len(t, p.Checked, maxCheckedRanges)
	for range 100 {
		require.LessOrEqual(t, len(p.pass(data)), entry.MaxDigestRanges)
	}
	require.Empty(t, p.backlog(data))
}

func TestDeleteInvalidatesOnlyAffectedBlocks(t *testing.T) {
	// A cleanup has removed the block of partition 50, and has rewritten that of partition 80.
	data := dataOf(1, span(0, 20), span(20, 21), span(21, 50), span(51, 80), span(80, 81), span(81, 99))
	data.blocks[1].Stats.NumTombstones = 1
	data.blocks[4].ULID = ulid.MustNew(1000, nil)
	p := checkState{Checked: rangeSet{data.settled}}
	require.Equal(t, rangeSet{span(20, 21), span(50, 51), span(80, 81)},
		p.pass(data, fsm.Edit{Range: allTime, DeletedAt: time.UnixMilli(1000)}))
	require.Equal(t, rangeSet{span(0, 1)}, p.pass(data, fsm.Edit{Range: entry.TimeRange{Mint: 5, Maxt: 6}}), "an import")
}

func TestIsDue(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Unix(1e9, 0)
	for name, tc := range map[string]struct {
		checkState
		uptime time.Duration
		want   bool
	}{
		"new cluster":    {checkState{}, time.Hour, false},
		"first check":    {checkState{}, day, true},
		"recent check":   {checkState{Started: now.Add(-time.Hour)}, day, false},
		"backlog":        {checkState{Started: now.Add(-time.Hour), Behind: true}, day, true},
		"just restarted": {checkState{Started: now.Add(-day)}, time.Minute, false},
		"restarted":      {checkState{Started: now.Add(-day)}, time.Hour, true},
		"wrong clock":    {checkState{Started: now.Add(365 * day)}, day, true},
	} {
		require.Equal(t, tc.want, tc.isDue(now, now.Add(-tc.uptime), day), name)
	}
}
