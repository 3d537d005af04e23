// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"math"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// recentIntervals is for how many intervals a stored scrape counts as recent.
const recentIntervals = 3

// scrapeRecords is the part of *fsm.FSM that knows the scrapes of all nodes.
type scrapeRecords interface {
	storage.Queryable
	ScrapedTargets() []entry.ScrapeSlot
	ScrapedSince(entry.ScrapeSlot) bool
	Wait(ctx context.Context, index uint64) error
}

var _ scrapeRecords = (*fsm.FSM)(nil)

// reportLabels returns the series of a report metric, such as up.
func reportLabels(t *scrape.Target, name string) labels.Labels {
	b := labels.NewBuilder(labels.EmptyLabels())
	t.LabelsRange(func(l labels.Label) { b.Set(l.Name, l.Value) })
	return b.Set(model.MetricNameLabel, name).Labels()
}

// lastValue returns the newest stored value of a series after the given time. Its callers can do
// without the value, so an error only means that none is found.
func (s *Scraper) lastValue(series labels.Labels, after time.Time) (v float64, found bool) {
	_, v, found = s.lastSample(series, after)
	return v, found
}

// lastSample is like lastValue, and also returns the timestamp.
func (s *Scraper) lastSample(series labels.Labels, after time.Time) (at int64, v float64, found bool) {
	from := after.UnixMilli() + 1
	q, err := s.records.Querier(from, math.MaxInt64)
	if err != nil {
		return 0, 0, false
	}
	defer q.Close()
	var matchers []*labels.Matcher
	series.Range(func(l labels.Label) {
		matchers = append(matchers, labels.MustNewMatcher(labels.MatchEqual, l.Name, l.Value))
	})
	for set := q.Select(s.ctx, false, nil, matchers...); set.Next(); {
		if !labels.Equal(set.At().Labels(), series) {
			continue
		}
		it := set.At().Iterator(nil)
		for kind := it.Seek(from); kind == chunkenc.ValFloat; kind = it.Next() {
			at, v = it.At()
			found = !math.IsNaN(v)
		}
	}
	return at, v, found
}

// lastDuration returns how long the last stored scrape of t took, or 0 if there is no recent one.
func (s *Scraper) lastDuration(l *loop, now time.Time) time.Duration {
	seconds, found := s.lastValue(reportLabels(l.Target, "scrape_duration_seconds"), now.Add(-recentIntervals*l.Interval))
	if !found {
		return 0
	}
	return time.Duration(seconds * float64(time.Second))
}
