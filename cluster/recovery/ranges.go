// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package recovery

import (
	"math"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// allTime stands for an unknown time range. Its bounds leave room for arithmetic.
var allTime = tombstones.Interval{Mint: math.MinInt64 / 4, Maxt: math.MaxInt64 / 4}

func timeRange(f blocks.Files) tombstones.Interval {
	if f.MinTime == 0 && f.MaxTime == 0 {
		return allTime
	}
	return tombstones.Interval{Mint: f.MinTime, Maxt: f.MaxTime - 1}
}

func intersect(a tombstones.Intervals, b ...tombstones.Interval) (both tombstones.Intervals) {
	for _, x := range a {
		for _, y := range b {
			if x.Mint <= y.Maxt && y.Mint <= x.Maxt {
				both = both.Add(tombstones.Interval{Mint: max(x.Mint, y.Mint), Maxt: min(x.Maxt, y.Maxt)})
			}
		}
	}
	return both
}

// union adds b to a, which it may modify.
func union(a, b tombstones.Intervals) tombstones.Intervals {
	for _, r := range b {
		a = a.Add(r)
	}
	return a
}

// deletesOutside returns the deletes that leave only the samples in keep.
func deletesOutside(keep tombstones.Intervals) (deletes []storage.Deletion) {
	all := [][]*labels.Matcher{{labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")}}
	from := storage.NoTime
	for _, r := range keep {
		deletes = append(deletes, storage.Deletion{Mint: from, Maxt: r.Mint - 1, Selectors: all})
		from = r.Maxt + 1
	}
	return append(deletes, storage.Deletion{Mint: from, Maxt: math.MaxInt64 - 1, Selectors: all})
}

func formatTime(t int64) string {
	switch t {
	case allTime.Mint:
		return "the beginning"
	case allTime.Maxt:
		return "the end"
	}
	return time.UnixMilli(t).UTC().Format("2006-01-02T15:04:05.000Z")
}
