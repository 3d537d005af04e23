// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/stats"
)

// ReplacedExpression is a running range query whose expression was replaced by ReplaceExpression.
type ReplacedExpression struct {
	query    promql.Query
	original parser.EvalStmt
}

// ReplaceExpression replaces the expression of the running range query q with a plain selector, so
// that the series that the query's querier returns become the result of the query. It must be
// called from the Querier method of the query's storage.Queryable, and the Close method of that
// querier must call Restore.
//
// Why: internal/query/split evaluates a range query as several shorter ones in parallel. The
// original query must still run in the engine, because the engine applies the concurrency limit
// and the timeout, writes the query log and updates the metrics.
//
// Relies on: Query.Statement and Query.Stats returning pointers to the engine's own state, and on
// the order of steps in Query.Exec. The engine must call Querier before it reads the expression and
// the lookback delta, and close the querier before it reports the statement and the statistics.
//
// If that changes: the engine would evaluate the original expression on top of its own result, so
// split queries would return wrong results. Only the tests detect this.
//
// Tests: TestReplaceExpression and TestSetRange, and TestSplitMatchesUnsplit in
// internal/query/split.
//
// Upstream fix: an option of promql.Engine that delegates the evaluation of a statement.
func ReplaceExpression(q promql.Query) *ReplacedExpression {
	s := q.Statement().(*parser.EvalStmt)
	r := &ReplacedExpression{query: q, original: *s}
	// The minimal lookback delta keeps a point from filling the gap at the next step.
	s.Expr, s.LookbackDelta = &parser.VectorSelector{}, time.Millisecond
	return r
}

// SetSampleStats replaces the sample statistics of the query, which would otherwise describe the
// selector and not the original expression. It must be called from the querier's Close method.
func (r *ReplacedExpression) SetSampleStats(samples stats.QuerySamples) {
	*r.query.Stats().Samples = samples
}

// Restore puts the original expression back.
func (r *ReplacedExpression) Restore() {
	*r.query.Statement().(*parser.EvalStmt) = r.original
}

// SetRange restricts the range query q, which must not have started, to the steps from start to
// end. This differs from creating a query for the shorter range: the engine resolves start(), end()
// and range() when it creates a query, so they keep referring to the full range.
func SetRange(q promql.Query, start, end time.Time) {
	s := q.Statement().(*parser.EvalStmt)
	s.Start, s.End = start, end
}
