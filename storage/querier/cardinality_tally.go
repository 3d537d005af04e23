// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// Typical sizes in the index of a block.
const (
	entryBytes     = 24 // Per series: lengths, first timestamp, checksum, padding and one posting.
	labelBytes     = 8  // Per label of a series: two symbol references and a posting.
	chunkMetaBytes = 7
	pairBytes      = 20 // Per distinct label pair, without its text: a postings list and its offset.
)

// Memory of a tally, without text but with the spare capacity of its slices.
const (
	nameMemory  = 256
	valueMemory = 48
	groupMemory = 48
	useMemory   = 24
)

// maxUses is the number of series that are charged for their share of a label pair. The share of
// each is negligible if there are more.
const maxUses = 8

// sums describes a group of series.
type sums struct {
	series, newSeries int
	bytes             float64
}

// label counts the series by the values of one label.
type label struct {
	name   string
	values seriesutil.Dict
	series []uint32 // By the number of the value.
	last   int      // The number of the latest value, which sorted series often repeat.
	uses   []use
}

// use records that a series has a label value. The series of a value share its bytes in the index,
// but their number is known only at the end.
type use struct {
	value, metric, focus uint32
	indexEntries         float32
}

// tally accumulates the statistics of series.
type tally struct {
	focusLabel string
	newSince   int64 // A series is new if it begins at this time or later.

	byName     map[string]*label
	byPosition []*label // The labels of the latest series, which the next one often has too.
	// These are indexed by the number of the label value plus 1. Series without the label are at 0.
	byMetric, byFocus []sums
	total             sums
	chunks            int
	memory            int
}

func newTally(focusLabel string, newSince int64) *tally {
	return &tally{focusLabel: focusLabel, newSince: newSince, byName: map[string]*label{}, byMetric: []sums{{}}, byFocus: []sums{{}}}
}

func (t *tally) add(s *CardinalitySeries) {
	var n, metric, focus int
	s.Labels.Range(func(pair labels.Label) {
		l := t.labelAt(n, pair.Name)
		n++
		t.countValue(l, pair.Value)
		if pair.Name == model.MetricNameLabel {
			metric = l.last + 1
		}
		if pair.Name == t.focusLabel {
			focus = l.last + 1
		}
	})
	for _, l := range t.byPosition[:n] {
		if l.series[l.last] <= maxUses {
			l.uses = append(l.uses, use{uint32(l.last), uint32(metric), uint32(focus), float32(s.IndexEntries)})
			t.memory += useMemory
		}
	}
	t.chunks += s.Chunks
	indexBytes := s.IndexEntries*float64(entryBytes+n*labelBytes) + float64(s.Chunks*chunkMetaBytes)
	for _, group := range [...]*sums{&t.total, t.group(&t.byMetric, metric), t.group(&t.byFocus, focus)} {
		group.series++
		group.bytes += s.ChunkBytes + indexBytes
		if s.First >= t.newSince {
			group.newSeries++
		}
	}
}

// labelAt returns the counts of a label that has the given position in the current series.
func (t *tally) labelAt(position int, name string) *label {
	if position == len(t.byPosition) {
		t.byPosition = append(t.byPosition, nil)
	} else if t.byPosition[position].name == name {
		return t.byPosition[position]
	}
	l := t.byName[name]
	if l == nil {
		l = &label{name: strings.Clone(name)}
		t.byName[l.name] = l
		t.memory += nameMemory + len(name)
	}
	t.byPosition[position] = l
	return l
}

func (t *tally) countValue(l *label, value string) {
	values, known := l.values.Strings(), true
	switch {
	case l.last < len(values) && values[l.last] == value:
	case l.last+1 < len(values) && values[l.last+1] == value: // Metrics list their targets in the same order.
		l.last++
	default:
		l.last, known = l.values.Find(value)
	}
	if !known {
		l.last, _ = l.values.Add(strings.Clone(value))
		l.series = append(l.series, 0)
		t.memory += valueMemory + len(value)
	}
	l.series[l.last]++
}

// group returns element i of groups, which it appends if necessary.
func (t *tally) group(groups *[]sums, i int) *sums {
	if i == len(*groups) {
		*groups = append(*groups, sums{})
		t.memory += groupMemory
	}
	return &(*groups)[i]
}

// addPairBytes divides the bytes of each label pair among its series. They can exceed the samples
// of a short-lived series.
func (t *tally) addPairBytes() {
	for _, l := range t.byName {
		for _, u := range l.uses {
			// A value is stored both as a symbol and in the postings offset table.
			size := pairBytes + len(l.name) + 2*len(l.values.Strings()[u.value])
			share := float64(size) * float64(u.indexEntries) / float64(l.series[u.value])
			t.total.bytes += share
			t.byMetric[u.metric].bytes += share
			t.byFocus[u.focus].bytes += share
		}
	}
}
