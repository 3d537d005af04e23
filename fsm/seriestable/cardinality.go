// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriestable

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/index"
)

// Cardinality counts the series of a Table by label. A full count takes a second per million
// series, so the counts are updated incrementally, and Count can be called ahead of requests. The
// zero value is ready to use. Safe for concurrent use, except for Rank.
type Cardinality struct {
	numSeries, numValues atomic.Int64 // As of the last update.

	// mu guards the fields below. It is held while counting.
	mu     sync.Mutex
	seen   []*Rows // The rows that counts reflects.
	counts map[string]*valueCounts
	series int
	label  string
	limit  int
	stats  *index.PostingsStats // The ranking for label and limit, until the counts change.

	// recent holds the label that was last counted at each position, during one call of count. It saves
	// a lookup, because consecutive series mostly have the same names.
	recent [32]namedCounts

	grownAt, largestAt time.Time
	grown              MetricSeries   // Cached result of Growth.
	largest            []MetricSeries // Cached result of TopMetrics.
}

type namedCounts struct {
	name   string
	counts *valueCounts
}

// Stats returns the cardinality statistics of t for Prometheus's TSDB status API. See Rank.
func (c *Cardinality) Stats(t *Table, label string, limit int) *index.PostingsStats {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.count(t.share())
	if c.stats == nil || c.label != label || c.limit != limit {
		c.label = label
		c.limit = limit
		c.stats = c.Rank(label, limit)
	}
	return c.stats
}

// Count updates the counts to the current content of t.
func (c *Cardinality) Count(t *Table) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.count(t.share())
}

// count updates the counts to the given rows.
func (c *Cardinality) count(now []*Rows) {
	if c.counts == nil {
		c.counts = map[string]*valueCounts{}
	}
	c.replace(rowCursor{rest: changedRows(c.seen, now)}, rowCursor{rest: changedRows(now, c.seen)})
	c.seen = now
	clear(c.recent[:])
	values := 0
	for name, x := range c.counts {
		if x.compact(); x.used == 0 {
			delete(c.counts, name)
		}
		values += x.used
	}
	c.numValues.Store(int64(values))
	c.numSeries.Store(int64(c.series))
}

// replace counts the difference between two lists of series. It matches them by ID, because a
// compaction moves series to other slots.
func (c *Cardinality) replace(old, now rowCursor) {
	for was, is := old.next(), now.next(); was != nil || is != nil; {
		switch {
		case was == is:
			was, is = old.next(), now.next()
		case is == nil, was != nil && was.ID <= is.ID:
			c.add(was, -1)
			was = old.next()
		default:
			c.add(is, 1)
			is = now.next()
		}
	}
}

func (c *Cardinality) add(s *Series, n int) {
	c.series += n
	c.stats = nil
	position := 0
	s.Labels.Range(func(l labels.Label) {
		recent := &c.recent[position%len(c.recent)]
		position++
		if recent.counts == nil || recent.name != l.Name {
			*recent = namedCounts{l.Name, c.countsOf(l.Name)}
		}
		v := recent.counts
		v.bytes += n * int(labels.SizeOfLabels(l.Name, l.Value, 1))
		v.add(l.Value, n)
	})
}

func (c *Cardinality) countsOf(name string) *valueCounts {
	v := c.counts[name]
	if v == nil {
		v = &valueCounts{}
		c.counts[name] = v
	}
	return v
}

// Rank returns the highest counts as of the last update, with at most limit entries per statistic.
// It does not lock c.
func (c *Cardinality) Rank(label string, limit int) *index.PostingsStats {
	byValue, values, bytes, pairs := topK{limit: limit}, topK{limit: limit}, topK{limit: limit}, topK{limit: limit}
	n := 0
	for name, x := range c.counts {
		values.add(x.used, "", name)
		bytes.add(x.bytes, "", name)
		for v, series := range x.all() {
			pairs.add(series, name+"=", v)
			if name == label {
				byValue.add(series, "", v)
			}
		}
		n += x.used
	}
	return &index.PostingsStats{
		CardinalityMetricsStats: byValue.stats, CardinalityLabelStats: values.stats,
		LabelValueStats: bytes.stats, LabelValuePairsStats: pairs.stats, NumLabelPairs: n,
	}
}

// topK keeps the limit highest counts, in descending order.
type topK struct {
	limit int
	stats []index.Stat
}

func (t *topK) add(count int, prefix, name string) {
	n := uint64(count)
	if len(t.stats) == t.limit && (t.limit == 0 || n < t.stats[t.limit-1].Count) {
		return
	}
	x := index.Stat{Name: prefix + name, Count: n}
	at, _ := slices.BinarySearchFunc(t.stats, x, func(a, b index.Stat) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.Name, b.Name))
	})
	t.stats = slices.Insert(t.stats, at, x)
	t.stats = t.stats[:min(t.limit, len(t.stats))]
}

const (
	// growthSample is the number of newest series that are sampled to find the fastest-growing
	// metric, and the label with the most values in a metric.
	growthSample = 1000
	// topMetrics is the number of metrics that TopMetrics returns.
	topMetrics = 5
	// growthTTL is how long the results of Growth and TopMetrics are cached.
	growthTTL = 10 * time.Second
)

// MetricSeries is the number of series of a metric, and the label with the most distinct values
// among them.
type MetricSeries struct {
	Metric string `json:"metric"`
	Series int    `json:"series"`
	Label  string `json:"label,omitempty"` // Empty if no label has more than one value.
}

// TopMetrics returns the metrics with the most series, in descending order.
func (c *Cardinality) TopMetrics(t *Table) []MetricSeries {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.largestAt) < growthTTL {
		return c.largest
	}
	all := t.share()
	c.count(all)
	c.largestAt, c.largest = time.Now(), nil
	names := c.counts[model.MetricNameLabel]
	if names == nil {
		return nil
	}
	ranked := topK{limit: topMetrics}
	for name, n := range names.all() {
		ranked.add(n, "", name)
	}
	samples := map[string][]labels.Labels{}
	for _, x := range ranked.stats {
		samples[x.Name] = nil
	}
	wanting := len(samples)
	eachNewestFirst(all, func(s *Series) bool {
		name := s.Labels.Get(model.MetricNameLabel)
		if have, ok := samples[name]; ok && len(have) < growthSample {
			samples[name] = append(have, s.Labels)
			if len(have)+1 == growthSample {
				wanting--
			}
		}
		return wanting > 0
	})
	for _, x := range ranked.stats {
		c.largest = append(c.largest, MetricSeries{x.Name, int(x.Count), MostVariedLabel(samples[x.Name])})
	}
	return c.largest
}

// Growth returns the metric to which most of the newest series belong.
func (c *Cardinality) Growth(t *Table) MetricSeries {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.grownAt) < growthTTL {
		return c.grown
	}
	byName := map[string][]labels.Labels{}
	n := 0
	eachNewestFirst(t.share(), func(s *Series) bool {
		name := s.Labels.Get(model.MetricNameLabel)
		byName[name] = append(byName[name], s.Labels)
		n++
		return n < growthSample
	})
	c.grownAt, c.grown = time.Now(), MetricSeries{}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		if all := byName[name]; len(all) > c.grown.Series {
			c.grown = MetricSeries{name, len(all), MostVariedLabel(all)}
		}
	}
	return c.grown
}

// eachNewestFirst calls fn for each series, from the newest to the oldest, until it returns false.
func eachNewestFirst(all []*Rows, fn func(*Series) bool) {
	for _, r := range slices.Backward(all) {
		for _, s := range slices.Backward(r.series[:]) {
			if s != nil && !fn(s) {
				return
			}
		}
	}
}

// MostVariedLabel returns the name of the label with the most distinct values, or "" if none has
// more than one.
func MostVariedLabel(all []labels.Labels) string {
	values := map[string]map[string]struct{}{}
	for _, ls := range all {
		ls.Range(func(l labels.Label) {
			if values[l.Name] == nil {
				values[l.Name] = map[string]struct{}{}
			}
			values[l.Name][l.Value] = struct{}{}
		})
	}
	name := slices.MaxFunc(append(slices.Sorted(maps.Keys(values)), ""), func(a, b string) int {
		return cmp.Compare(len(values[a]), len(values[b]))
	})
	if len(values[name]) < 2 {
		return ""
	}
	return name
}

// SeriesByMetric returns the current number of series of each metric in t.
func (c *Cardinality) SeriesByMetric(t *Table) map[string]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.count(t.share())
	series := map[string]int{}
	if names := c.counts[model.MetricNameLabel]; names != nil {
		maps.Insert(series, names.all())
	}
	return series
}

// HasMetric reports whether any of the metric names had series at the last call of Count.
func (c *Cardinality) HasMetric(names ...string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	counts := c.counts[model.MetricNameLabel]
	if counts == nil {
		return false
	}
	for _, name := range names {
		if i, ok := counts.values.Find(name); ok && counts.series[i] > 0 {
			return true
		}
	}
	return false
}
