// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package planner

import (
	"time"

	"github.com/prometheus/prometheus/promql/parser"

	"github.com/deucaliondb/deucalion/internal/query/stream"
)

// estimate returns the predicted result of the query and the engine's peak. If s is not nil, it
// fills in s and returns the peak of streaming instead. That omits the result, which is often far
// smaller than predicted, and which package stream reports as it grows.
//
// Most queries get a cheap upper bound, with a point at every step of every series. Only if that is
// large, the model is fitted to the selected data.
func (p *plan) estimate(s *streaming) (result matrix, bytes float64) {
	const maxHistogramExpansion = 256 // size of a wide histogram relative to a float sample
	large := float64(p.read.LargeBytes())
	predict := func() float64 {
		m := p.model
		if m.streaming = s; s != nil {
			*s = streaming{cpus: float64(p.engine.scheduler.Slots())}
		}
		result = m.eval(p.statement.Expr, p.grid)
		if bytes = result.peak; s != nil {
			bytes = s.buffers + s.tables
		}
		return max(bytes, result.bytes)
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
	return result, bytes
}

// streaming is the predicted memory of package stream.
type streaming struct {
	buffers float64 // labels, and the columns that are being processed
	tables  float64 // whole operands, and the state of aggregations
	// largestRun is the part of buffers that holds the runs of series of further goroutines.
	largestRun float64

	cpus  float64
	kept  bool // The whole result of the current node is in memory.
	ended bool // The engine takes over.
}

// add accounts for the node e with the result out.
func (s *streaming) add(e parser.Expr, g grid, out matrix) {
	const (
		bytesPerSeries   = 32  // its labels and counters in one node
		bytesPerStep     = 48  // the counters and window bounds of one node in one goroutine
		columnBytes      = 160 // a column in a table, without its points
		valueBytes       = 8
		accumulatorBytes = 24
	)
	if s.ended = s.ended || stream.Ends(e); s.ended {
		return
	}
	workers, pointBytes := max(1, min(s.cpus, out.series)), valueBytes+out.histogramBytes
	s.buffers += out.series*bytesPerSeries + workers*g.steps*bytesPerStep + min(out.points, workers*g.steps)*out.histogramBytes
	if _, aggregates := e.(*parser.AggregateExpr); aggregates {
		s.buffers += out.series * (groupBytes + out.labelBytes)
		s.tables += out.points * (accumulatorBytes + 2*out.histogramBytes)
	} else if s.kept {
		s.buffers += out.series * (columnBytes + out.labelBytes)
		s.tables += out.points * pointBytes
	}
	// One vector runs at a time, so the buffers of the goroutines count only once.
	if run := min(out.points*pointBytes, (workers-1)*stream.WorkerBytes); run > s.largestRun {
		s.buffers, s.largestRun = s.buffers+run-s.largestRun, run
	}
}

// toBytes converts a prediction to a number that can be added to a reservation without overflow.
func toBytes(x float64) int64 { return int64(min(x, 1<<60)) }
