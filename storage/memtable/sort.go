// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
)

const (
	// Splitting series into buckets only pays if there are many series and few buckets.
	minSplitSeries     = 128
	minSeriesPerBucket = 8
	// maxSplitLabels limits the passes over series whose first labels are all equal.
	maxSplitLabels = 8
)

func (s labelSets) compare(a, b uint32) int {
	if s.isCanceled() {
		return 0
	}
	return labels.Compare(s.at(int(a)), s.at(int(b)))
}

// sort sorts series, given as ref-1. It is a radix sort with one label per digit. That reads a label
// set a few times, whereas a comparison sort reads it dozens of times, mostly with a cache miss.
func (s labelSets) sort(series []uint32) { s.sortFrom(0, series, make([]placement, len(series))) }

// placement is a series, given as ref-1, and the number of its bucket.
type placement struct{ series, bucket uint32 }

// sortFrom sorts series whose first depth labels are equal. scratch must be at least as long.
func (s labelSets) sortFrom(depth int, series []uint32, scratch []placement) {
	if len(series) >= minSplitSeries && depth < maxSplitLabels && !s.isCanceled() {
		if buckets, ok := s.split(series, depth, scratch[:len(series)]); ok {
			for _, b := range buckets {
				s.sortFrom(depth+1, series[b.end-b.size:b.end], scratch)
			}
			return
		}
	}
	slices.SortFunc(series, s.compare)
}

// bucket locates the series that have the same label at some position.
type bucket struct {
	label     labels.Label
	size, end int
}

// split sorts series by their label at a position, and returns the buckets in any order. It returns
// false, and leaves series unchanged, if there would be too many.
func (s labelSets) split(series []uint32, position int, placed []placement) (buckets []bucket, ok bool) {
	byLabel := map[labels.Label]uint32{}
	var number uint32
	for k, i := range series {
		label := labelAt(s.at(int(i)), position)
		known := k > 0 && buckets[number].label == label
		if !known {
			number, known = byLabel[label]
		}
		if !known {
			if len(buckets) >= len(series)/minSeriesPerBucket {
				return nil, false
			}
			number = uint32(len(buckets))
			byLabel[label], buckets = number, append(buckets, bucket{label: label})
		}
		buckets[number].size++
		placed[k] = placement{i, number}
	}
	inOrder := slices.SortedFunc(maps.Values(byLabel), func(a, b uint32) int {
		x, y := buckets[a].label, buckets[b].label
		return cmp.Or(strings.Compare(x.Name, y.Name), strings.Compare(x.Value, y.Value))
	})
	start := 0
	for _, n := range inOrder {
		buckets[n].end = start // It advances as the bucket is filled.
		start += buckets[n].size
	}
	for _, p := range placed {
		b := &buckets[p.bucket]
		series[b.end] = p.series
		b.end++
	}
	return buckets, true
}

// labelAt returns the label at a position. Past the end it returns the zero label, which sorts first.
func labelAt(ls labels.Labels, position int) (label labels.Label) {
	ls.Range(func(l labels.Label) {
		if position == 0 {
			label = l
		}
		position--
	})
	return label
}
