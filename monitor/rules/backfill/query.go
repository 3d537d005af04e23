// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// evaluationError is a failure that the data causes, such as a many-to-many match. Live evaluation
// would have recorded nothing and continued.
type evaluationError struct{ error }

// sample is an element of the result of an evaluation.
type sample struct {
	point
	series *series
}

// query returns the results of consecutive evaluations of r.
func (s *Slice) query(ctx context.Context, r *rule, from, steps int64) ([][]sample, error) {
	return s.queryInto(ctx, s, r, from, steps)
}

// queryInto is like query, but adds the series of the results to another slice.
func (s *Slice) queryInto(ctx context.Context, into *Slice, r *rule, from, steps int64) (_ [][]sample, err error) {
	text, data := r.text, ruleView{s, r, from}
	// Without a read of its own, the query would have the priority of live rules.
	ctx, read := s.opts.Budget.Begin(ctx, Path, text)
	defer read.End()
	subject := querystats.Subject{Kind: "backfill", Query: text, Rule: r.name}
	ctx, recorded := s.opts.Queries.Begin(ctx, querystats.Request{Subject: subject, Caller: s.opts.Caller}, read)
	defer recorded.End()
	var q promql.Query
	if steps == 1 {
		q, err = s.opts.Engine.NewInstantQuery(ctx, data, nil, text, time.UnixMilli(from))
	} else {
		last, interval := from+(steps-1)*r.interval, time.Duration(r.interval)*time.Millisecond
		q, err = s.opts.Engine.NewRangeQuery(ctx, data, nil, text, time.UnixMilli(from), time.UnixMilli(last), interval)
	}
	if err != nil {
		return nil, cmp.Or(read.Err(), ctx.Err(), err)
	}
	defer q.Close()
	result := q.Exec(ctx)
	if err := cmp.Or(read.Err(), ctx.Err(), classify(result)); err != nil {
		return nil, err
	}
	return into.splitSteps(r, asMatrix(result.Value), from, steps)
}

// classify returns the error of a result. A warning of the storage counts as one, because a wrong
// sample would never be overwritten.
func classify(result *promql.Result) error {
	for _, w := range result.Warnings {
		if !errors.Is(w, annotations.PromQLInfo) && !errors.Is(w, annotations.PromQLWarning) {
			return fmt.Errorf("the input may be incomplete: %w", w)
		}
	}
	err := result.Err
	if err == nil || exceedsQueryLimit(err) || errors.As(err, new(promql.ErrStorage)) || errors.As(err, new(promql.ErrQueryCanceled)) {
		return err
	}
	return evaluationError{err}
}

// exceedsQueryLimit reports whether a query may succeed with a shorter range.
func exceedsQueryLimit(err error) bool {
	rejection, rejected := errors.AsType[*readbudget.Error](err)
	if rejected { // A wait for memory or for the bucket unwraps to a timeout, which must not count.
		return errors.Is(rejection, readbudget.ErrTooLarge)
	}
	return errors.Is(err, ErrTooLarge) || errors.As(err, new(promql.ErrTooManySamples)) || errors.As(err, new(promql.ErrQueryTimeout))
}

func asMatrix(v parser.Value) (m promql.Matrix) {
	switch v := v.(type) {
	case promql.Matrix:
		return v
	case promql.Scalar:
		return asMatrix(promql.Vector{{T: v.T, F: v.V}})
	case promql.Vector:
		for _, x := range v {
			if x.H != nil {
				m = append(m, promql.Series{Metric: x.Metric, Histograms: []promql.HPoint{{T: x.T, H: x.H}}})
			} else {
				m = append(m, promql.Series{Metric: x.Metric, Floats: []promql.FPoint{{T: x.T, F: x.F}}})
			}
		}
	}
	return m
}

// splitSteps copies m into one result for each step, with the labels of r.
func (s *Slice) splitSteps(r *rule, m promql.Matrix, from, steps int64) ([][]sample, error) {
	bytes := stepBytes*steps + (sampleBytes+pointBytes)*int64(m.TotalSamples())
	if err := s.reserve(bytes); err != nil {
		return nil, err
	}
	results := make([][]sample, steps)
	for _, in := range m {
		if err := s.reserve(bytes); err != nil { // The labels of new series add up.
			return nil, err
		}
		out := s.seriesFor(r, in.Metric)
		add := func(p point) {
			step := (p.t - from) / r.interval
			results[step] = append(results[step], sample{p, out})
		}
		for _, p := range in.Floats {
			add(point{t: p.T, f: p.F})
		}
		for _, p := range in.Histograms {
			h := p.H.Copy()
			if h.CounterResetHint != histogram.GaugeType { // The hint refers to the rule's input.
				h.CounterResetHint = histogram.UnknownCounterReset
			}
			add(point{t: p.T, h: h})
		}
	}
	return results, nil
}

// seriesFor returns the series in which r records a result.
func (s *Slice) seriesFor(r *rule, result labels.Labels) *series {
	b := labels.NewBuilder(result)
	r.labels.Range(func(l labels.Label) { b.Set(l.Name, l.Value) })
	ls := b.Labels()
	key := string(ls.Bytes(nil))
	if s.series[r.name] == nil {
		s.series[r.name] = map[string]*series{}
	}
	metric := s.series[r.name]
	if metric[key] == nil {
		metric[key] = &series{labels: ls, key: key, rule: r, cutoff: s.opts.Cutoff(ls)}
		s.bytes += seriesBytes + 2*int64(len(key))
	}
	return metric[key]
}
