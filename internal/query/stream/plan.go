// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package stream evaluates the common parts of PromQL range queries one series at a time.
//
// Prometheus's engine builds the whole result of each operator before it starts the next one, and
// passes every sample through several interfaces. This package computes one column at a time: the
// values of one output series at all steps, from samples that are decoded into flat slices. It
// covers selectors, the range functions in functions.go, the aggregations in aggregate.go,
// arithmetic and comparisons with a number, for floats only. The engine evaluates the rest of an
// expression on top of the columns.
//
// The arithmetic and its order are those of the engine, so results are bit-identical. Errors and
// warnings about the data are left to the engine: either Compile omits the part that could cause
// them, or the Run fails with ErrUnsupported.
package stream

import (
	"errors"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/promql/parser/posrange"
	"github.com/prometheus/prometheus/schema"
	"github.com/prometheus/prometheus/storage"
)

// ErrUnsupported means that the engine must evaluate the query, because of the samples that it
// reads.
var ErrUnsupported = errors.New("query needs the general evaluation")

// node is a compiled expression. It is immutable, so that several runs can share it.
type node struct {
	// labels lists the output series. Some of them may turn out to have no points.
	labels []labels.Labels
	// start returns the evaluator for one run.
	start func(*Run) evaluator
}

// evaluator writes the column of the output series i. It must be called once for each series.
type evaluator func(i int, column []float64)

// Plan lists the parts of an expression that this package evaluates. Safe for concurrent use.
type Plan struct {
	step, lookback time.Duration
	// The maps are keyed by position in the query, which is the same in each parse of its text.
	selected map[posrange.PositionRange][]storage.Series
	parts    map[posrange.PositionRange]*node
	whole    *node // The entire expression, or nil if the engine is needed for some of it.
	compiled map[parser.Expr]*node
	ordered  map[parser.Expr]bool // The aggregations whose order of series affects the result.
}

// maxNodes limits the size of an expression. Unlike in the engine, all operators hold their labels
// and buffers at the same time, and query admission does not count them.
const maxNodes = 48

// Compile returns the plan for a range query, or nil if this package can evaluate no part of it.
// selected holds the series of each selector, in the order of parser.Inspect. It must be possible
// to iterate them repeatedly and concurrently. The query must not use start timestamps, delayed
// name removal, or type and unit labels.
func Compile(s *parser.EvalStmt, selected [][]storage.Series) *Plan {
	p := &Plan{
		step: s.Interval, lookback: s.LookbackDelta, compiled: map[parser.Expr]*node{}, ordered: map[parser.Expr]bool{},
		selected: map[posrange.PositionRange][]storage.Series{}, parts: map[posrange.PositionRange]*node{},
	}
	nodes := 0
	err := parser.Walk(visitor(func(n parser.Node, path []parser.Node) error {
		switch n := n.(type) {
		case nil:
			return nil
		case *parser.VectorSelector:
			if len(selected) > 0 {
				p.selected[n.PosRange], selected = selected[0], selected[1:]
			}
		case *parser.AggregateExpr:
			// With a single step, all nodes of the engine keep the order.
			p.ordered[n] = usesOrder(path) || s.End.Sub(s.Start) < s.Interval
		}
		if nodes++; nodes > maxNodes {
			return ErrUnsupported
		}
		return nil
	}), s.Expr, nil)
	if err != nil {
		return nil
	}
	if p.whole = p.compile(s.Expr); p.whole != nil {
		return p
	}
	walk(&s.Expr, func(e *parser.Expr) bool {
		// A plain selector would gain nothing, and absent reads its matchers.
		if _, plain := withoutParens(*e).(*parser.VectorSelector); plain || p.compile(*e) == nil {
			return true
		}
		p.parts[(*e).PositionRange()] = p.compile(*e)
		return false
	})
	if len(p.parts) == 0 {
		return nil
	}
	return p
}

// visitor is a parser.Visitor that stops at the first error.
type visitor func(parser.Node, []parser.Node) error

// Visit implements parser.Visitor.
func (v visitor) Visit(n parser.Node, path []parser.Node) (parser.Visitor, error) {
	return v, v(n, path)
}

// MayCompile reports whether Compile can return a plan for s, which also depends on the series.
func MayCompile(s *parser.EvalStmt) bool { return Compile(s, nil) != nil }

// IsWhole reports whether the plan covers the entire expression. If so, Run.Matrix returns the
// result, and otherwise Run.Rewrite prepares the query for the engine.
func (p *Plan) IsWhole() bool { return p.whole != nil }

// walk visits e, and its operands if visit returns true. It omits operands that are not evaluated
// at the steps of the query.
func walk(e *parser.Expr, visit func(*parser.Expr) bool) {
	if !visit(e) {
		return
	}
	switch n := (*e).(type) {
	case *parser.AggregateExpr:
		walk(&n.Expr, visit)
	case *parser.BinaryExpr:
		walk(&n.LHS, visit)
		walk(&n.RHS, visit)
	case *parser.ParenExpr:
		walk(&n.Expr, visit)
	case *parser.UnaryExpr:
		walk(&n.Expr, visit)
	case *parser.Call:
		// These functions treat a selector specially, so their argument must not become one.
		if n.Func.Name != "timestamp" && n.Func.Name != "start_timestamp" {
			for i := range n.Args {
				walk(&n.Args[i], visit)
			}
		}
	}
}

func withoutParens(e parser.Expr) parser.Expr {
	if p, ok := e.(*parser.ParenExpr); ok {
		return withoutParens(p.Expr)
	}
	return e
}

// compile returns the node for e, or nil if the engine must evaluate it.
func (p *Plan) compile(e parser.Expr) *node {
	e = withoutParens(e)
	n, done := p.compiled[e]
	if done {
		return n
	}
	switch e := e.(type) {
	case *parser.VectorSelector:
		n = p.compileSelector(e, p.lookback, instant)
	case *parser.Call:
		n = p.compileCall(e)
	case *parser.AggregateExpr:
		n = p.compileAggregation(e)
	case *parser.BinaryExpr:
		n = p.compileBinary(e)
	}
	p.compiled[e] = n
	return n
}

// withoutNames returns the label sets without their metric names, or false if that makes two equal.
func withoutNames(all []labels.Labels) ([]labels.Labels, bool) {
	out := make([]labels.Labels, len(all))
	for i, ls := range all {
		out[i] = ls.DropReserved(schema.IsMetadataLabel)
	}
	return out, areDistinct(out)
}

func areDistinct(all []labels.Labels) bool {
	seen := make(map[uint64]struct{}, len(all))
	for _, ls := range all {
		seen[ls.Hash()] = struct{}{}
	}
	return len(seen) == len(all)
}
