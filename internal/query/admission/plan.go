// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admission

import (
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
)

// plan holds the properties of a PromQL expression that determine its memory use. The engine keeps
// one point per step for each selected series, even if the series are aggregated later.
type plan struct {
	steps             int64 // number of steps in the result
	selectors         int   // number of selectors
	subquery          bool  // A subquery may give selectors more steps than the result has.
	copiesPoints      bool  // A function or operator allocates a second copy of the points.
	raw               bool  // The result contains raw samples.
	unaggregated      bool  // The result contains every series of some selector.
	needsOlderSamples bool  // A selector needs more than the latest sample at each step.
}

// Estimates of the PromQL engine's memory use, in bytes.
const (
	// Per selected series, with its iterator and its result.
	selectedSeriesBytes = 640
	// Per output series of a function or operator, which indexes its results by labels.
	derivedSeriesBytes = 256
	// Per point: floatBytes plus the overhead of size classes and slice growth.
	pointBytes = 18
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
			p.selectors++
			// If histogram buckets are skipped, the previous sample is needed to detect counter
			// resets.
			p.needsOlderSamples = p.needsOlderSamples || v.Smoothed || v.Anchored || v.SkipHistogramBuckets
			p.walkUp(path)
		}
		return nil
	})
	return p
}

// walkUp updates p from the ancestors of a selector, up to the first aggregation.
func (p *plan) walkUp(path []parser.Node) {
	ranged := false // The next function consumes the samples one series at a time and retains none.
	for i := len(path) - 1; i >= 0; i-- {
		switch path[i].(type) {
		case *parser.MatrixSelector:
			ranged = true
		case *parser.SubqueryExpr:
			p.subquery, ranged = true, true
		case *parser.Call:
			p.copiesPoints = p.copiesPoints || !ranged
			ranged = false
		case *parser.BinaryExpr:
			p.copiesPoints = true
		case *parser.AggregateExpr:
			return
		}
	}
	p.unaggregated = true
	p.raw = p.raw || ranged
}

// latestOnly reports whether the selector needs only the latest sample of each series.
func (p *plan) latestOnly(h *storage.SelectHints) bool {
	return p != nil && !p.needsOlderSamples && h != nil && h.Step == 0 && h.Range == 0
}

// estimate returns the memory that the query retains for the series of a selector.
func (p *plan) estimate(hints *storage.SelectHints) Footprint {
	k := Footprint{Series: selectedSeriesBytes, Label: 1, steps: p.steps, point: pointBytes}
	if p.subquery && hints != nil && hints.Step > 0 {
		k.steps = max(k.steps, (hints.End-hints.Start-hints.Range)/hints.Step+1)
	}
	// Bytes per point in addition to the point itself. The copy and the JSON text are not added up,
	// because intermediate points are freed before the response is encoded.
	var more int64
	if p.copiesPoints {
		k.Series += derivedSeriesBytes
		more = pointBytes
	}
	if p.unaggregated {
		k.Label += jsonLabelBytes
		more = jsonPointBytes
	}
	k.point += more
	if p.raw {
		k.Sample, k.steps = k.point, 0
	}
	return k
}
