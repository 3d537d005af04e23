// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admission

import (
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
)

// plan says what a PromQL query makes of what it selects, as its expression tells. The engine keeps a point for each step of each series,
// whatever is aggregated later.
type plan struct {
	steps    int64 // of the answer
	selects  int   // selectors
	subquery bool  // selectors may have more steps
	again    bool  // a function or an operator makes as many points once more while it has the first ones
	raw      bool  // the answer has samples as they are stored
	listed   bool  // the answer has all series that a selector finds
	beside   bool  // a selector looks at more than the newest sample of a moment
}

// What PromQL's engine keeps, in bytes.
const (
	selectedSeries = 640 // a series with its iterator and its result
	derivedSeries  = 256 // of a function or operator: it finds results by their labels
	growth         = 18  // of floatBytes: what size classes and growing slices waste
)

func planOf(s parser.Statement) *plan {
	p := &plan{steps: 1}
	e, ok := s.(*parser.EvalStmt)
	if !ok {
		return p
	}
	if e.Interval > 0 {
		p.steps += int64(e.End.Sub(e.Start) / e.Interval)
	}
	parser.Inspect(e.Expr, func(n parser.Node, path []parser.Node) error {
		if v, ok := n.(*parser.VectorSelector); ok {
			p.selects++
			p.beside = p.beside || v.Smoothed || v.Anchored || v.SkipHistogramBuckets // without buckets, the sample before tells of a counter's reset
			p.climb(path)
		}
		return nil
	})
	return p
}

// climb follows what a selector finds up to where it is aggregated.
func (p *plan) climb(path []parser.Node) {
	ranged := false // the next function looks at the samples of one series after the other, and keeps none
	for i := len(path) - 1; i >= 0; i-- {
		switch path[i].(type) {
		case *parser.MatrixSelector:
			ranged = true
		case *parser.SubqueryExpr:
			p.subquery, ranged = true, true
		case *parser.Call:
			p.again = p.again || !ranged
			ranged = false
		case *parser.BinaryExpr:
			p.again = true
		case *parser.AggregateExpr:
			return
		}
	}
	p.listed = true
	p.raw = p.raw || ranged
}

// newest tells whether a selector needs only the newest sample of each series.
func (p *plan) newest(h *storage.SelectHints) bool {
	return p != nil && !p.beside && h != nil && h.Step == 0 && h.Range == 0
}

// keeps is what the query keeps of a selector.
func (p *plan) keeps(hints *storage.SelectHints) Keeps {
	k := Keeps{Series: selectedSeries, Label: 1, steps: p.steps, point: growth}
	if p.subquery && hints != nil && hints.Step > 0 {
		k.steps = max(k.steps, (hints.End-hints.Start-hints.Range)/hints.Step+1)
	}
	var more int64 // beside the points themselves; the answer is written when only they are left
	if p.again {
		k.Series += derivedSeries
		more = growth
	}
	if p.listed {
		k.Label += textLabel
		more = textPoint
	}
	k.point += more
	if p.raw {
		k.Sample, k.steps = k.point, 0
	}
	return k
}
