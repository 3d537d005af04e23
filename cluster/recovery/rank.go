// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package recovery

import (
	"cmp"

	"github.com/prometheus/prometheus/tsdb/tombstones"
)

// Newer reports whether d is a better choice for a recovery than o. That is the more up-to-date one,
// by the rule of Raft's elections, unless Replay has found that it lacks a longer time span of all
// series, or the replicated state. A few corrupt chunks only break a tie, because each affects one
// series, whereas missing entries affect all series and may include deletes.
func (d *DataDir) Newer(o *DataDir) bool {
	lostLess := 0
	if d.lostMillis() > 0 || o.lostMillis() > 0 {
		newest := max(d.Newest, o.Newest)
		lostLess = cmp.Compare(o.lostMillis()+o.lagMillis(newest), d.lostMillis()+d.lagMillis(newest))
	}
	if lostLess == 0 && d.isStateLost() != o.isStateLost() {
		return o.isStateLost()
	}
	position := cmp.Or(cmp.Compare(d.Term, o.Term), cmp.Compare(d.Index, o.Index))
	return cmp.Or(lostLess, position, cmp.Compare(o.lostChunks, d.lostChunks)) > 0
}

// lostMillis returns the time span up to its newest sample in which d may have lost all series.
func (d *DataDir) lostMillis() int64 {
	lost := intersect(d.lost, tombstones.Interval{Mint: allTime.Mint, Maxt: max(d.Newest, allTime.Mint)})
	return totalMillis(lost) - totalMillis(intersect(lost, d.mostlyKept...))
}

// lagMillis returns the time span up to newest that d has never received.
func (d *DataDir) lagMillis(newest int64) int64 {
	return max(newest, allTime.Mint) - max(d.Newest, allTime.Mint)
}

func totalMillis(ranges tombstones.Intervals) (total int64) {
	for _, r := range ranges {
		total += r.Maxt - r.Mint + 1
	}
	return total
}
