// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package planner

import (
	"time"

	"github.com/prometheus/prometheus/promql/parser"
)

// estimate returns the predicted result of the query, with the engine's peak. If s is not nil, it
// fills in s, and the peak is that of the part that is not streamed.
//
// Most queries get a cheap upper bound, with a point at every step of every series. Only if that is
// large, the model is fitted to the selected data.
func (p *plan) estimate(s *streaming) (result matrix) {
	const maxHistogramExpansion = 256 // size of a wide histogram relative to a float sample
	large := float64(p.read.LargeBytes())
	predict := func() float64 {
		m := p.model
		if m.streaming = s; s == nil {
			result = m.eval(p.statement.Expr, p.grid)
			return result.peak
		}
		*s = streaming{engine: p.engineOptions(), workers: float64(p.maxWorkers), spread: 1}
		for _, x := range p.ordered {
			s.spread = max(s.spread, x.spanned/max(x.points, 1))
		}
		result = m.eval(p.statement.Expr, p.grid)
		return s.bytes() + result.peak
	}
	size := predict()
	if size <= large && size*maxHistogramExpansion > large {
		for _, s := range p.ordered {
			s.probe(&p.yielder)
		}
		size = predict()
	}
	if size > large {
		for _, s := range p.ordered {
			s.measure(&p.yielder, max(p.statement.LookbackDelta, time.Millisecond))
		}
		p.groupCounts = map[parser.Expr]float64{}
		predict()
	}
	return result
}

// toBytes converts a prediction to a number that can be added to a reservation without overflow.
func toBytes(x float64) int64 { return int64(min(x, 1<<60)) }
