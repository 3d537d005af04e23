// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package mem

import (
	"cmp"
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

// sort sorts series, given as ref-1, whose first depth labels are equal. It is a radix sort with
// one label per digit. That reads a label set a few times, whereas a comparison sort reads it dozens
// of times, mostly with a cache miss.
func (s labelSets) sort(series []uint32, depth int) {
	if len(series) >= minSplitSeries && depth < maxSplitLabels && !s.isCanceled() {
		if buckets, ok := s.split(series, depth); ok {
			for _, b := range buckets {
				s.sort(b.series, depth+1)
				series = series[copy(series, b.series):]
			}
			return
		}
	}
	slices.SortFunc(series, s.compare)
}

// bucket holds the series that have the same label at some position.
type bucket struct {
	label  labels.Label
	series []uint32
}

// split groups series by their label at a position, and returns the buckets in label order. It
// returns false if there would be too many.
func (s labelSets) split(series []uint32, position int) (buckets []*bucket, ok bool) {
	byLabel := map[labels.Label]*bucket{}
	var b *bucket
	for _, i := range series {
		label := labelAt(s.at(int(i)), position)
		if b == nil || b.label != label {
			b = byLabel[label]
		}
		if b == nil {
			if len(buckets) >= len(series)/minSeriesPerBucket {
				return nil, false
			}
			b = &bucket{label: label}
			byLabel[label], buckets = b, append(buckets, b)
		}
		b.series = append(b.series, i)
	}
	slices.SortFunc(buckets, func(a, b *bucket) int {
		return cmp.Or(strings.Compare(a.label.Name, b.label.Name), strings.Compare(a.label.Value, b.label.Value))
	})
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
