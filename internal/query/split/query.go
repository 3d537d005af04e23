// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package split

import (
	"context"
	"math"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/internal/query/stream"
)

// Query is a range query that may be split.
type Query struct {
	promql.Query
	// Most is the maximum number of subranges. It must be set before Exec is called. A value below
	// 2 disables splitting.
	Most int

	engine         *Engine
	data           storage.Queryable
	newWorkerQuery func(storage.Queryable) (promql.Query, error) // Creates the same query on Engine.worker.
	perStep        bool
	streams        bool    // Whether the options of the query allow package stream to evaluate it.
	noSplit        bool    // Whether the query must not be split, as when its peak samples are reported.
	batcher        Batcher // Set by ExecInBatches.
	hasSubquery    bool    // Set by ExecInBatches.
}

// Exec implements promql.Query.
func (q *Query) Exec(ctx context.Context) *promql.Result {
	q.noSplit = q.mustNotSplit(ctx)
	return q.Query.Exec(ctx)
}

// Workers returns the number of subranges that Exec would evaluate in parallel.
func (q *Query) Workers(ctx context.Context) int {
	if q.mustNotSplit(ctx) {
		return 1
	}
	return max(1, len(q.subranges(q.Statement().(*parser.EvalStmt))))
}

// Streams reports whether Exec may evaluate the query with package stream.
func (q *Query) Streams(ctx context.Context) bool { return !q.mustNotSplit(ctx) && q.mayStream() }

func (q *Query) mayStream() bool {
	s := q.Statement().(*parser.EvalStmt)
	return q.streams && s.Interval >= time.Millisecond && !s.End.Before(s.Start) && splittable(s.Expr, math.MaxInt64) && stream.MayCompile(s)
}

func (q *Query) mustNotSplit(ctx context.Context) bool {
	return q.perStep || q.engine.disabled || q.engine.reference || q.engine.logged.Load() || ctx.Value(noSplitKey{}) != nil
}

// Querier implements storage.Queryable. The engine calls it just before it evaluates the query,
// which is the moment to replace the expression if the query is split.
func (q *Query) Querier(mint, maxt int64) (storage.Querier, error) {
	data, err := q.data.Querier(mint, maxt)
	if err != nil {
		return nil, err
	}
	s := q.Statement().(*parser.EvalStmt)
	ranges := q.subranges(s)
	streams := !q.noSplit && q.mayStream()
	if len(ranges) < 2 && q.batcher == nil && !streams {
		return data, nil
	}
	selections := q.selections()
	if len(selections) == 0 {
		return data, nil
	}
	original := *s
	return &resultQuerier{
		Querier: data, query: q, fullRange: timeRange{s.Start, s.End}, step: s.Interval, original: original, streams: streams,
		replaced: prompatch.ReplaceExpression(q.Query), subranges: ranges, selections: selections,
	}, nil
}

// timeRange is a range of steps, including both ends.
type timeRange struct{ start, end time.Time }

// subranges returns the subranges into which the query is split, or nil if it is not split.
func (q *Query) subranges(s *parser.EvalStmt) []timeRange {
	start, step := s.Start.UnixMilli(), s.Interval.Milliseconds()
	if q.Most < 2 || q.noSplit || step < 1 {
		return nil
	}
	steps := (s.End.UnixMilli()-start)/step + 1
	n := min(int64(q.Most), steps/q.engine.minSteps)
	if n < 2 || !splittable(s.Expr, time.Duration(steps/n*step)*time.Millisecond) {
		return nil
	}
	out := make([]timeRange, n)
	for i := range n {
		out[i] = timeRange{time.UnixMilli(start + steps*i/n*step), time.UnixMilli(start + (steps*(i+1)/n-1)*step)}
	}
	return out
}

// selection holds the arguments with which the engine calls Select for one selector.
type selection struct {
	hints    *storage.SelectHints
	matchers []*labels.Matcher
}

// selections returns the Select calls that the engine makes for the full range, by doing a dry run.
// It returns nil if the query fails before it selects any series.
func (q *Query) selections() []selection {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	p := &dryRunQuerier{Querier: storage.NoopQuerier(), cancel: cancel}
	dryRun, err := q.newWorkerQuery(storage.QueryableFunc(func(int64, int64) (storage.Querier, error) { return p, nil }))
	if err != nil {
		return nil
	}
	defer dryRun.Close()
	dryRun.Exec(ctx) // The result is always an error.
	return p.selections
}

// dryRunQuerier records the calls to Select, and cancels the query before it evaluates anything.
type dryRunQuerier struct {
	storage.Querier
	selections []selection
	cancel     context.CancelFunc
}

func (p *dryRunQuerier) Select(_ context.Context, _ bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	p.selections = append(p.selections, selection{h, ms})
	p.cancel()
	return storage.EmptySeriesSet()
}
