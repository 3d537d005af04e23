// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
)

// CardinalityStatus is the response of /api/v1/status/tsdb for a selection of series. It has the fields of
// both Prometheus and VictoriaMetrics.
type CardinalityStatus struct {
	HeadStats            HeadStats `json:"headStats"`
	TotalSeries          int       `json:"totalSeries"`
	TotalLabelValuePairs int       `json:"totalLabelValuePairs"` // Summed over all series.
	Estimates

	SeriesCountByMetricName []Group `json:"seriesCountByMetricName"`
	// SeriesCountByFocusLabelValue lists the series without the label under the empty name.
	SeriesCountByFocusLabelValue []Group `json:"seriesCountByFocusLabelValue"`
	SeriesCountByLabelName       []Stat  `json:"seriesCountByLabelName"`
	SeriesCountByLabelValuePair  []Stat  `json:"seriesCountByLabelValuePair"`
	LabelValueCountByLabelName   []Stat  `json:"labelValueCountByLabelName"`
	MemoryInBytesByLabelName     []Stat  `json:"memoryInBytesByLabelName"`

	Warnings []string `json:"warnings,omitempty"`
}

// HeadStats has Prometheus's name, but describes the selected series and the time range.
type HeadStats struct {
	NumSeries     int   `json:"numSeries"`
	NumLabelPairs int   `json:"numLabelPairs"`
	ChunkCount    int   `json:"chunkCount"`
	MinTime       int64 `json:"minTime"`
	MaxTime       int64 `json:"maxTime"`
}

// Estimates are the figures that can differ between nodes, because they depend on chunks and blocks.
type Estimates struct {
	NewSeriesPerHour float64 `json:"newSeriesPerHour"`
	EstimatedBytes   int64   `json:"estimatedBytes"`
}

// Stat is an entry of a ranking.
type Stat struct {
	Name  string `json:"name"`
	Value int    `json:"value"`
}

// Group describes the series that have one value of a label. Value is their number.
type Group struct {
	Stat
	Estimates
}

// Order is the figure by which groups are ranked.
type Order string

// The values of Order.
const (
	BySeries Order = "series"
	ByChurn  Order = "churn"
	ByBytes  Order = "bytes"
)

func (o Order) compare(a, b Group) int {
	switch {
	case o == ByChurn && a.NewSeriesPerHour != b.NewSeriesPerHour:
		return cmp.Compare(b.NewSeriesPerHour, a.NewSeriesPerHour)
	case o == ByBytes && a.EstimatedBytes != b.EstimatedBytes:
		return cmp.Compare(b.EstimatedBytes, a.EstimatedBytes)
	}
	return compareStats(a.Stat, b.Stat)
}

func compareStats(a, b Stat) int {
	return cmp.Or(cmp.Compare(b.Value, a.Value), cmp.Compare(a.Name, b.Name))
}

func (t *tally) status(r CardinalityRequest) *CardinalityStatus {
	s := &CardinalityStatus{
		HeadStats:                    HeadStats{NumSeries: t.total.series, ChunkCount: t.chunks, MinTime: r.Start, MaxTime: r.End},
		TotalSeries:                  t.total.series,
		Estimates:                    t.estimates(t.total, r.End),
		SeriesCountByMetricName:      t.rankGroups(model.MetricNameLabel, t.byMetric, r),
		SeriesCountByFocusLabelValue: []Group{},
	}
	if t.focusLabel != "" {
		s.SeriesCountByFocusLabelValue = t.rankGroups(t.focusLabel, t.byFocus, r)
	}
	newStats := func() *ranking[Stat] { return newRanking(r.Limit, compareStats) }
	names, pairs, values, memory := newStats(), newStats(), newStats(), newStats()
	for name, l := range t.byName {
		series, bytes, largest := 0, 0, newStats()
		for i, value := range l.values.Strings() {
			series += int(l.series[i])
			bytes += int(labels.SizeOfLabels(name, value, uint64(l.series[i])))
			largest.add(Stat{value, int(l.series[i])})
		}
		for _, value := range largest.sorted() {
			pairs.add(Stat{name + "=" + value.Name, value.Value})
		}
		names.add(Stat{name, series})
		values.add(Stat{name, len(l.series)})
		memory.add(Stat{name, bytes})
		s.TotalLabelValuePairs += series
		s.HeadStats.NumLabelPairs += len(l.series)
	}
	s.SeriesCountByLabelName, s.SeriesCountByLabelValuePair = names.sorted(), pairs.sorted()
	s.LabelValueCountByLabelName, s.MemoryInBytesByLabelName = values.sorted(), memory.sorted()
	return s
}

func (t *tally) rankGroups(name string, groups []sums, r CardinalityRequest) []Group {
	top := newRanking(r.Limit, r.SortBy.compare)
	for i, g := range groups {
		value := ""
		if i > 0 {
			value = t.byName[name].values.Strings()[i-1]
		}
		if g.series > 0 {
			top.add(Group{Stat{value, g.series}, t.estimates(g, r.End)})
		}
	}
	return top.sorted()
}

func (t *tally) estimates(g sums, end int64) Estimates {
	e := Estimates{EstimatedBytes: int64(math.Round(g.bytes))}
	if end > t.newSince {
		hours := (float64(end) - float64(t.newSince)) / float64(time.Hour.Milliseconds())
		e.NewSeriesPerHour = math.Round(1000*float64(g.newSeries)/hours) / 1000
	}
	return e
}

// responseBytes returns the memory that is needed to encode s.
func (s *CardinalityStatus) responseBytes() (n int64) {
	const rowBytes, copies = 80, 3
	for _, g := range slices.Concat(s.SeriesCountByMetricName, s.SeriesCountByFocusLabelValue) {
		n += int64(rowBytes + len(g.Name))
	}
	for _, x := range slices.Concat(s.SeriesCountByLabelName, s.SeriesCountByLabelValuePair, s.LabelValueCountByLabelName, s.MemoryInBytesByLabelName) {
		n += int64(rowBytes + len(x.Name))
	}
	return copies * n
}

// ranking keeps the first limit items in the order of compare.
type ranking[T any] struct {
	limit   int
	compare func(a, b T) int
	items   []T
	full    bool // Whether the first limit items are sorted.
}

func newRanking[T any](limit int, compare func(a, b T) int) *ranking[T] {
	return &ranking[T]{limit: limit, compare: compare, items: []T{}}
}

func (r *ranking[T]) add(item T) {
	if r.full && r.compare(item, r.items[r.limit-1]) > 0 {
		return
	}
	r.items = append(r.items, item)
	if len(r.items) == 2*r.limit {
		r.items, r.full = r.sorted(), true
	}
}

func (r *ranking[T]) sorted() []T {
	slices.SortFunc(r.items, r.compare)
	return r.items[:min(len(r.items), r.limit)]
}
