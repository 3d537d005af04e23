// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"slices"

	"github.com/prometheus/prometheus/promql/parser"
)

// This file evaluates expressions that have the same value at all steps, such as those with @.

// firstStep returns the grid on which the engine evaluates a step-invariant part of g.
func (e *evaluator) firstStep(g *grid) *grid {
	one := newGrid(g.start, g.start, g.interval, false)
	one.inSubquery = g.inSubquery
	e.addStatistics = append(e.addStatistics, func() {
		for step := range g.steps {
			g.samples.IncrementSamplesAtStep(step, one.samples.TotalSamples)
		}
		g.samples.IncrementSamplesReadAtStep(0, one.samples.SamplesRead)
	})
	return one
}

// holdRepeated accounts for copying the samples of the first step to the others.
func (e *evaluator) holdRepeated(samples int, g *grid) {
	e.reach(samples * (g.steps - 1))
	e.held += samples * (g.steps - 1)
}

func (e *evaluator) invariantVector(n *parser.StepInvariantExpr, g *grid) *vector {
	t := e.operand(&n.Expr, e.eval(&n.Expr, e.firstStep(g)))
	if t == nil {
		return nil
	}
	samples := 0
	for _, c := range t.columns {
		samples += c.samples()
	}
	e.checkLimit(samples * (g.steps - 1))
	return (&vector{grid: g, labels: t.labels, miscounted: t.miscounted}).then(stage{
		start: func(*worker) func(int, *column) {
			return func(i int, c *column) {
				point, out := t.columns[i], c.extend(0, g.steps)
				for step := range out {
					out[step] = point.values[0]
					if len(point.histograms) > 0 && point.histograms[0] != nil {
						point.histograms[0].CopyTo(c.newHistogram(step))
					}
				}
			}
		},
		finish: func() { e.holdRepeated(samples, g) },
	})
}

func (e *evaluator) invariantScalar(n *parser.StepInvariantExpr, g *grid) []float64 {
	one := e.scalar(n.Expr, e.firstStep(g))
	if one == nil {
		return nil
	}
	e.holdRepeated(1, g)
	return slices.Repeat(one, g.steps)
}
