// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
)

// ReplacedExpression is a running query whose evaluation was replaced by ReplaceExpression.
type ReplacedExpression struct {
	statement *parser.EvalStmt
	original  parser.Expr
	result    *promql.Result
}

// ReplaceExpression makes the running query q call evaluate instead of evaluating its expression.
// It must be called from the engine's last call of Select, and the result of q.Exec must be passed
// to Finish. evaluate may add to q.Stats().Samples.
//
// Why: query evaluates most queries faster or with less memory. They must still
// run in the engine, because the engine applies the concurrency limit and the timeout, computes the
// hints for Select, writes the query log and updates the metrics.
//
// Relies on: Query.Statement and Query.Stats returning pointers to the engine's own state, the
// engine reading the expression again after it has called Select for all selectors, and the engine
// returning the error with which an evaluation panics.
//
// If that changes: the engine would evaluate the original expression without a memory reservation,
// or queries would fail. Only the tests detect this.
//
// Tests: TestReplaceExpression and TestNewStatementQuery, and test/conformance/differential.
//
// Upstream fix: an option of promql.Engine that delegates the evaluation of a statement.
func ReplaceExpression(q promql.Query, evaluate func() *promql.Result) *ReplacedExpression {
	s := q.Statement().(*parser.EvalStmt)
	r := &ReplacedExpression{statement: s, original: s.Expr}
	s.Expr = &parser.VectorSelector{UnexpandedSeriesSet: callbackSet{storage.EmptySeriesSet(), func() {
		if r.result = evaluate(); r.result.Err != nil {
			panic(r.result.Err) // The engine would report an error of the set as a storage error.
		}
	}}}
	return r
}

// Finish puts the original expression back, and returns the result of the query.
func (r *ReplacedExpression) Finish(fromEngine *promql.Result) *promql.Result {
	if r.statement.Expr = r.original; r.result == nil || r.result.Err == nil && fromEngine.Err != nil {
		return fromEngine
	}
	return r.result
}

// callbackSet is an empty series set that calls a function when it is read.
type callbackSet struct {
	storage.SeriesSet
	call func()
}

// Next implements storage.SeriesSet.
func (s callbackSet) Next() bool {
	s.call()
	return false
}

// NewStatementQuery returns a query for s, whose expression must come from another query. So start(),
// end() and range() keep referring to the range of that query. It relies on Query.Statement as
// ReplaceExpression does.
func NewStatementQuery(ctx context.Context, e *promql.Engine, data storage.Queryable, o promql.QueryOpts, s parser.EvalStmt) (promql.Query, error) {
	q, err := e.NewInstantQuery(ctx, data, o, "0", s.Start)
	if err != nil {
		return nil, err
	}
	*q.Statement().(*parser.EvalStmt) = s
	return q, nil
}
