// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
)

// absence evaluates absent and absent_over_time.
func (e *evaluator) absence(slot *parser.Expr, n *parser.Call, g *grid) *vector {
	// The engine derives the labels from the syntax, which the evaluation may replace.
	result, _ := promql.FunctionCalls["absent"]([]promql.Vector{nil}, nil, n.Args, &promql.EvalNodeHelper{})
	before, overTime, counts := e.held, isRange(n.Args[0]), newStepCounts(g)
	var v *vector
	if overTime {
		v = e.rangeFunction(n, g)
	} else {
		v = e.evalPresence(&n.Args[0], g)
	}
	if v == nil {
		return nil
	}
	e.run(v, func(_ int, c *column) { counts.addInput(c) })

	c, present := e.newColumn(0, g.steps), 0
	for step := range c.values {
		present += counts.in[step]
		if present > 0 {
			c.values[step] = absent
		} else {
			c.values[step] = 1
		}
	}
	t := &table{grid: g, miscounted: overTime}
	t.add(result[0].Metric, c)
	if !overTime {
		e.holdTable(before, 0, counts, t)
	}
	return e.replace(slot, t)
}

// evalPresence evaluates the operand of a function that ignores its values.
func (e *evaluator) evalPresence(slot *parser.Expr, g *grid) *vector {
	defer func(outer bool) { e.ignoresValues = outer }(e.ignoresValues)
	e.ignoresValues = true
	return e.eval(slot, g)
}
