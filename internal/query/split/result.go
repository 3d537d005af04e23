// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package split

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/prometheus/prometheus/util/stats"

	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/internal/query/stream"
)

// resultQuerier is the querier of a split query. It evaluates the subranges, and returns their
// combined result as the series of the selector that replaced the query's expression.
type resultQuerier struct {
	storage.Querier // Queries the underlying data.
	query           *Query
	replaced        *prompatch.ReplacedExpression
	original        parser.EvalStmt // The statement before it was replaced.
	streams         bool
	fullRange       timeRange
	step            time.Duration
	subranges       []timeRange
	selections      []selection

	ctx       context.Context
	selected  []seriesList // The series of each element of selections.
	evaluated bool
	series    []storage.Series
	warnings  annotations.Annotations
	samples   stats.QuerySamples
	err       error // An error from the underlying querier.
	queries   []promql.Query
}

// seriesList is a materialized series set that can be read repeatedly.
type seriesList struct {
	series   []storage.Series
	warnings annotations.Annotations
}

// Select implements storage.Querier.
func (a *resultQuerier) Select(ctx context.Context, _ bool, _ *storage.SelectHints, _ ...*labels.Matcher) storage.SeriesSet {
	a.ctx = ctx
	return resultSet{a}
}

// Close implements storage.Querier. The engine calls it after it has the result and before it
// reports the query's statistics.
func (a *resultQuerier) Close() error {
	for _, q := range a.queries {
		q.Close()
	}
	a.replaced.Restore()
	if a.evaluated {
		a.replaced.SetSampleStats(a.samples)
	}
	return a.Querier.Close()
}

// resultSet iterates over the result of a split query.
type resultSet struct{ *resultQuerier }

// Next implements storage.SeriesSet. The first call evaluates the query, so that the engine counts
// the time as evaluation time.
func (s resultSet) Next() bool {
	if s.evaluated {
		s.series = s.series[1:]
	} else {
		s.evaluated = true
		s.evaluate()
	}
	return len(s.series) > 0
}

// At implements storage.SeriesSet.
func (s resultSet) At() storage.Series { return s.series[0] }

// Err implements storage.SeriesSet.
func (s resultSet) Err() error { return s.err }

// Warnings implements storage.SeriesSet.
func (s resultSet) Warnings() annotations.Annotations { return s.warnings }

// evaluate computes the result.
func (a *resultQuerier) evaluate() {
	if a.err = a.selectSeries(); a.err != nil {
		return
	}
	run := a.runParallel
	if a.query.batcher != nil {
		run = a.runBatches
	}
	values, err := run()
	if err != nil {
		a.series = []storage.Series{errorSeries{err}}
		return
	}
	a.series = make([]storage.Series, len(values))
	for i, s := range values {
		a.series[i] = promql.NewStorageSeries(s)
	}
}

// runParallel evaluates the subranges, and falls back to the engine's unsplit evaluation where the
// two could differ.
func (a *resultQuerier) runParallel() (promql.Matrix, error) {
	shared := a.allShared()
	var plan *stream.Plan
	if shared && a.streams {
		selected := make([][]storage.Series, len(a.selected))
		for i, l := range a.selected {
			selected[i] = l.series
		}
		plan = stream.Compile(&a.original, selected)
	}
	runSplit := func() (promql.Matrix, error) {
		if !shared || len(a.subranges) < 2 || !plan.MaySplit(a.original.Expr) {
			a.subranges = []timeRange{a.fullRange}
		}
		return a.run(plan, a.subranges...)
	}
	values, err := runSplit()
	if errors.Is(err, stream.ErrUnsupported) {
		plan = nil
		values, err = runSplit()
	}
	isSplit := len(a.subranges) > 1
	failed := func() bool { return err != nil || a.samples.PeakSamples > a.query.engine.maxSamples }
	if isSplit && !failed() && hasOrderDependentWarning(a.warnings) {
		isSplit = false
		values, err = a.run(plan, a.fullRange)
	}
	// Only the engine knows the right error, even for a query that was canceled.
	if failed() && (plan != nil || isSplit && a.ctx.Err() == nil) {
		return a.run(nil, a.fullRange)
	}
	return values, err
}

// hasOrderDependentWarning reports whether ws has a warning whose text includes a number that
// depends on the order in which steps are evaluated.
func hasOrderDependentWarning(ws annotations.Annotations) bool {
	for _, w := range ws {
		if errors.Is(w, annotations.HistogramQuantileForcedMonotonicityInfo) || errors.Is(w, annotations.StartTimeOverlapWarning) {
			return true
		}
	}
	return false
}

// selectSeries selects the series for the full range, once for all subranges.
func (a *resultQuerier) selectSeries() error {
	sets := make([]storage.SeriesSet, len(a.selections))
	for i, s := range a.selections {
		sets[i] = a.Querier.Select(a.ctx, false, s.hints, s.matchers...)
	}
	for _, set := range sets {
		var l seriesList
		for set.Next() {
			if err := a.ctx.Err(); err != nil {
				return err
			}
			l.series = append(l.series, set.At())
		}
		l.warnings = set.Warnings()
		if err := set.Err(); err != nil {
			a.warnings = l.warnings
			return err
		}
		a.selected = append(a.selected, l)
	}
	return nil
}

// run evaluates the given subranges concurrently and concatenates their results. plan may be nil.
func (a *resultQuerier) run(plan *stream.Plan, ranges ...timeRange) (promql.Matrix, error) {
	parts := make([]*subrange, len(ranges))
	for i, r := range ranges {
		var err error
		if parts[i], err = a.newSubrange(plan, r); err != nil {
			return nil, err
		}
	}
	var others sync.WaitGroup
	for _, p := range parts[1:] {
		others.Go(func() { p.evaluate(a.ctx, a.query.engine.logger) })
	}
	parts[0].evaluate(a.ctx, a.query.engine.logger)
	others.Wait()
	var all promql.Matrix
	var runs []*stream.Run
	a.warnings, a.samples = nil, stats.QuerySamples{}
	for _, p := range parts {
		if a.addStats(&p.samples); p.err != nil {
			return nil, p.err
		}
		a.warnings.Merge(p.warnings)
		all, runs = concat(all, p.values), append(runs, p.run)
	}
	if plan != nil {
		if err := stream.CheckOrder(runs); err != nil {
			return nil, err
		}
		a.samples.TotalSeries = 0
		for _, l := range a.selected {
			a.warnings.Merge(l.warnings)
			a.samples.TotalSeries += int64(len(l.series))
		}
	}
	return all, nil
}

// addStats adds the statistics of one subrange. The sum of the peaks is at least the peak of the
// unsplit query.
func (a *resultQuerier) addStats(s *stats.QuerySamples) {
	a.samples.PeakSamples += s.PeakSamples
	a.samples.TotalSamples += s.TotalSamples
	a.samples.SamplesRead += s.SamplesRead
	a.samples.TotalSeries = s.TotalSeries
}

// concat appends the points of b to those of the same series in a. Both must be sorted by labels.
func concat(a, b promql.Matrix) promql.Matrix {
	if len(a) == 0 {
		return b
	}
	out := make(promql.Matrix, 0, max(len(a), len(b)))
	for len(a) > 0 && len(b) > 0 {
		switch c := labels.Compare(a[0].Metric, b[0].Metric); {
		case c < 0:
			out, a = append(out, a[0]), a[1:]
		case c > 0:
			out, b = append(out, b[0]), b[1:]
		default:
			s := a[0]
			s.Floats = append(s.Floats, b[0].Floats...)
			s.Histograms = append(s.Histograms, b[0].Histograms...)
			out, a, b = append(out, s), a[1:], b[1:]
		}
	}
	return append(append(out, a...), b...)
}

// errorSeries is a series whose iterator fails. The engine returns such an error unwrapped.
type errorSeries struct{ err error }

func (errorSeries) Labels() labels.Labels { return labels.EmptyLabels() }

func (f errorSeries) Iterator(chunkenc.Iterator) chunkenc.Iterator {
	return errorIterator{chunkenc.NewNopIterator(), f.err}
}

type errorIterator struct {
	chunkenc.Iterator
	err error
}

func (f errorIterator) Err() error { return f.err }
