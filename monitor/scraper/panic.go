// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"errors"
	"math"
	"sync"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// handlePanic turns a scrape that panicked into a failed scrape. At this point Prometheus has
// already reported the target as healthy, and the appender has discarded the samples. See
// appender.Panicking.
func (s *Scraper) handlePanic(a *attempt, reason any, stack []byte) {
	s.panics.Inc()
	err := s.explainPanic(a, reason)
	at, took := a.target.LastScrape(), time.Since(a.start)
	a.target.Report(at, took, err)
	if a.lastErr == nil || a.lastErr.Error() != err.Error() { // Do not log the same error repeatedly.
		s.logger.Error("Scrape panicked", "target", a.target, "err", err, "stack", string(stack))
	}
	var written sync.WaitGroup
	written.Go(func() { // Use a new goroutine, because appender.Panicking is still true on this one.
		if err := s.writeFailedScrape(a, at, took); err != nil {
			s.logger.Error("Scrape commit failed", "target", a.target, "err", err)
		}
	})
	written.Wait()
}

// writeFailedScrape writes the samples of a failed scrape: the report metrics such as up, and stale
// markers for the series of the previous scrape.
func (s *Scraper) writeFailedScrape(a *attempt, at time.Time, took time.Duration) error {
	report := map[string]float64{
		"up": 0, "scrape_duration_seconds": took.Seconds(), "scrape_samples_scraped": 0,
		"scrape_samples_post_metric_relabeling": 0, "scrape_series_added": 0,
	}
	app := s.appendable.forTarget(a.target)
	b := labels.NewBuilder(labels.EmptyLabels())
	write := func(ls labels.Labels, v float64) error {
		_, err := app.Append(0, ls, 0, at.UnixMilli(), v, nil, nil, storage.AOptions{RejectOutOfOrder: true})
		return err
	}
	for name, v := range report {
		b.Reset(labels.EmptyLabels())
		b.Set(model.MetricNameLabel, name)
		a.target.LabelsRange(func(l labels.Label) { b.Set(l.Name, l.Value) })
		if err := write(b.Labels(), v); err != nil {
			return errors.Join(err, app.Rollback())
		}
	}
	series, err := s.seriesAt(a.target, a.lastScrape)
	for _, ls := range series {
		if _, reported := report[ls.Get(model.MetricNameLabel)]; !reported {
			err = errors.Join(err, write(ls, math.Float64frombits(value.StaleNaN)))
		}
	}
	return errors.Join(err, app.Commit())
}

// seriesAt returns the series that have the labels of t and a non-stale sample at the given time.
// They must be read from storage, because the scrape cache has lost some of them: it treats the
// part that was parsed before the panic as the whole response.
func (s *Scraper) seriesAt(t *scrape.Target, at time.Time) (found []labels.Labels, err error) {
	if at.IsZero() {
		return nil, nil
	}
	q, err := s.source.Querier(at.UnixMilli(), at.UnixMilli())
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, q.Close()) }()
	var of []*labels.Matcher
	t.LabelsRange(func(l labels.Label) { of = append(of, labels.MustNewMatcher(labels.MatchEqual, l.Name, l.Value)) })
	ctx, cancel := context.WithTimeout(s.ctx, commitGrace)
	defer cancel()
	set := q.Select(ctx, false, nil, of...)
	var it chunkenc.Iterator
	for set.Next() {
		it = set.At().Iterator(it)
		if kind := it.Next(); kind == chunkenc.ValNone {
			continue
		} else if kind == chunkenc.ValFloat {
			if _, v := it.At(); value.IsStaleNaN(v) {
				continue
			}
		}
		found = append(found, set.At().Labels())
	}
	return found, set.Err()
}
