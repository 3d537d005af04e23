// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package split

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/prometheus/prometheus/util/stats"

	"github.com/deucaliondb/deucalion/internal/prompatch"
)

// answer is the querier of a query that is cut. The engine selects the values of the expression from it, as series.
type answer struct {
	storage.Querier // of the data
	of              *Query
	replaced        *prompatch.ReplacedExpression
	whole           span
	cuts            []span
	selects         []selection

	ctx      context.Context
	found    []list // for each of selects
	begun    bool
	series   []storage.Series
	warnings annotations.Annotations
	samples  stats.QuerySamples
	err      error // of the data
	done     []promql.Query
}

// list is a set of series that is read more than once.
type list struct {
	series   []storage.Series
	warnings annotations.Annotations
}

// Select implements storage.Querier.
func (a *answer) Select(ctx context.Context, _ bool, _ *storage.SelectHints, _ ...*labels.Matcher) storage.SeriesSet {
	a.ctx = ctx
	return answerSet{a}
}

// Close implements storage.Querier. The engine has its result then, and is about to count what it took.
func (a *answer) Close() error {
	for _, q := range a.done {
		q.Close()
	}
	a.replaced.Restore()
	if a.begun {
		a.replaced.SetSampleStats(a.samples)
	}
	return a.Querier.Close()
}

type answerSet struct{ *answer }

// Next implements storage.SeriesSet. The first call takes the time that the engine takes to evaluate an expression.
func (s answerSet) Next() bool {
	if s.begun {
		s.series = s.series[1:]
	} else {
		s.begun = true
		s.evaluate()
	}
	return len(s.series) > 0
}

// At implements storage.SeriesSet.
func (s answerSet) At() storage.Series { return s.series[0] }

// Err implements storage.SeriesSet.
func (s answerSet) Err() error { return s.err }

// Warnings implements storage.SeriesSet.
func (s answerSet) Warnings() annotations.Annotations { return s.warnings }

func (a *answer) evaluate() {
	if a.err = a.find(); a.err != nil {
		return
	}
	if !a.shared() {
		a.cuts = []span{a.whole}
	}
	values, err := a.run(a.cuts...)
	special := err != nil || a.samples.PeakSamples > a.of.engine.most || counted(a.warnings)
	if special && len(a.cuts) > 1 && a.ctx.Err() == nil {
		values, err = a.run(a.whole)
	}
	if err != nil {
		a.series = []storage.Series{failed{err}}
		return
	}
	a.series = make([]storage.Series, len(values))
	for i, s := range values {
		a.series[i] = promql.NewStorageSeries(s)
	}
}

// counted tells whether there is a warning with a number that follows from the order in which the steps are evaluated.
func counted(ws annotations.Annotations) bool {
	for _, w := range ws {
		if errors.Is(w, annotations.HistogramQuantileForcedMonotonicityInfo) || errors.Is(w, annotations.StartTimeOverlapWarning) {
			return true
		}
	}
	return false
}

// find selects the series of the whole query, once for all parts.
func (a *answer) find() error {
	sets := make([]storage.SeriesSet, len(a.selects))
	for i, s := range a.selects {
		sets[i] = a.Querier.Select(a.ctx, false, s.hints, s.matchers...)
	}
	for _, set := range sets {
		var l list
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
		a.found = append(a.found, l)
	}
	return nil
}

// run evaluates some parts at once and joins what they give.
func (a *answer) run(cuts ...span) (promql.Matrix, error) {
	results, queries := make([]*promql.Result, len(cuts)), make([]promql.Query, len(cuts))
	for i, c := range cuts {
		q, err := a.of.another(a.reader(c))
		if err != nil {
			return nil, err
		}
		prompatch.SetRange(q, c.start, c.end)
		queries[i], a.done = q, append(a.done, q)
	}
	var others sync.WaitGroup
	for i := range cuts[1:] {
		others.Go(func() {
			defer func() {
				if cause := recover(); cause != nil { // it comes again in one piece, where it is expected
					results[i+1] = &promql.Result{Err: fmt.Errorf("panic: %v", cause)}
				}
			}()
			results[i+1] = queries[i+1].Exec(a.ctx)
		})
	}
	func() {
		defer others.Wait()
		results[0] = queries[0].Exec(a.ctx)
	}()
	var all promql.Matrix
	a.warnings, a.samples = nil, stats.QuerySamples{}
	for i, r := range results {
		a.count(queries[i].Stats().Samples)
		values, err := r.Matrix()
		if err != nil {
			return nil, err
		}
		a.warnings.Merge(r.Warnings)
		all = join(all, values)
	}
	return all, nil
}

// count adds what a part took. Together they have at least as many samples in memory as the query in one piece.
func (a *answer) count(s *stats.QuerySamples) {
	a.samples.PeakSamples += s.PeakSamples
	a.samples.TotalSamples += s.TotalSamples
	a.samples.SamplesRead += s.SamplesRead
	a.samples.TotalSeries = s.TotalSeries
}

// join puts the values of b behind those of a. Both are in the order of labels.
func join(a, b promql.Matrix) promql.Matrix {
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
			s.Floats = append(s.Floats[:len(s.Floats):len(s.Floats)], b[0].Floats...) // others may have the memory behind it
			s.Histograms = append(s.Histograms[:len(s.Histograms):len(s.Histograms)], b[0].Histograms...)
			out, a, b = append(out, s), a[1:], b[1:]
		}
	}
	return append(append(out, a...), b...)
}

// failed is a series at which the engine gives up with an error as it is.
type failed struct{ err error }

func (failed) Labels() labels.Labels { return labels.EmptyLabels() }

func (f failed) Iterator(chunkenc.Iterator) chunkenc.Iterator {
	return failure{chunkenc.NewNopIterator(), f.err}
}

type failure struct {
	chunkenc.Iterator
	err error
}

func (f failure) Err() error { return f.err }
