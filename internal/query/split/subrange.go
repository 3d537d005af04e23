// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package split

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/prometheus/prometheus/util/stats"

	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/internal/query/stream"
)

// subrange is the evaluation of some steps of a query: by the engine, by package stream, or by
// both.
type subrange struct {
	query promql.Query // Nil if run covers the entire expression.
	run   *stream.Run  // Nil if only the engine is used.

	values   promql.Matrix
	warnings annotations.Annotations
	samples  stats.QuerySamples
	err      error
}

func (a *resultQuerier) newSubrange(plan *stream.Plan, r timeRange) (*subrange, error) {
	s := &subrange{}
	if plan != nil {
		if s.run = plan.Start(a.ctx, r.start, r.end, a.query.engine.maxSamples); plan.IsWhole() {
			return s, nil
		}
	}
	data := a.querierFor(r)
	var err error
	s.query, err = a.query.newWorkerQuery(storage.QueryableFunc(func(int64, int64) (storage.Querier, error) { return data, nil }))
	if err != nil {
		return nil, err
	}
	a.queries = append(a.queries, s.query)
	prompatch.SetRange(s.query, r.start, r.end)
	if plan != nil {
		data.remaining = nil
		for _, series := range s.run.Rewrite(s.query.Statement().(*parser.EvalStmt)) {
			data.remaining = append(data.remaining, seriesList{series: series})
		}
	}
	return s, nil
}

// evaluate sets the results. A panic becomes an error, so that the engine evaluates the query
// again.
func (s *subrange) evaluate(ctx context.Context, logger *slog.Logger) {
	defer func() {
		if cause := recover(); cause != nil {
			if s.err = fmt.Errorf("panic: %v", cause); logger != nil {
				logger.Error("Panic in a query fast path", "err", cause, "stack", string(debug.Stack()))
			}
		}
	}()
	if s.query == nil {
		s.values, s.err = s.run.Matrix()
	} else {
		result := s.query.Exec(ctx)
		s.values, s.err = result.Matrix()
		s.values, s.warnings, s.samples = slices.Clone(s.values), result.Warnings, *s.query.Stats().Samples
		for i, x := range s.values { // The spare capacity of a slice may belong to another series.
			s.values[i].Floats, s.values[i].Histograms = slices.Clip(x.Floats), slices.Clip(x.Histograms)
		}
	}
	if s.run == nil {
		return
	}
	if err := s.run.Err(); err != nil {
		s.err = err
	}
	s.warnings.Merge(s.run.Warnings)
	s.samples.PeakSamples += s.run.PeakSamples()
	s.samples.TotalSamples += s.run.TotalSamples
	s.samples.SamplesRead += s.run.SamplesRead
}
