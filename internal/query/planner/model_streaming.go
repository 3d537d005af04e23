// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package planner

import (
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/deucaliondb/deucalion/internal/query/stream"
)

// streaming predicts the memory of package stream. It omits the result, which is often far smaller
// than predicted, and which that package reports as it grows.
type streaming struct {
	engine  promql.EngineOpts
	workers float64
	spread  float64 // steps in a column for each of its points

	buffers float64 // labels, and the columns that are being processed
	tables  float64 // whole operands, and the state of aggregations
	// largestRun is the part of buffers that holds the runs of series of further goroutines.
	largestRun float64

	kept  bool // The whole result of the current node is in memory.
	ended bool // The engine has taken over.
}

func (s *streaming) bytes() float64 { return s.buffers + s.tables }

// visit returns the result of e according to eval, which visits its operands.
func (s *streaming) visit(e parser.Expr, g grid, eval func(parser.Expr, grid) matrix) matrix {
	stopsBefore, stopsAfter := stream.StopsAt(e, s.engine)
	kept := s.kept
	s.ended, s.kept = s.ended || stopsBefore, stream.KeepsOperands(e)
	out := eval(e, g)
	op, isBinary := e.(*parser.BinaryExpr)
	joinsHistograms := isBinary && op.VectorMatching != nil && !op.Op.IsSetOperator() && out.histogramBytes > 0
	if s.ended, s.kept = s.ended || stopsAfter || joinsHistograms, kept; !s.ended {
		s.add(e, g, out)
		out.peak = out.bytes // The engine would only read the result.
	}
	return out
}

func (s *streaming) add(e parser.Expr, g grid, out matrix) {
	const (
		bytesPerSeries   = 32  // its labels and counters in one node
		bytesPerStep     = 48  // the counters and window bounds of one node in one goroutine
		columnBytes      = 160 // a column in a table, without its points
		valueBytes       = 8
		accumulatorBytes = 24
	)
	workers, cells := max(1, min(s.workers, out.series)), min(out.points*s.spread, out.series*g.steps)
	tableBytes := cells*valueBytes + out.points*out.histogramBytes
	s.buffers += out.series*bytesPerSeries + workers*g.steps*bytesPerStep + min(out.points, workers*g.steps)*out.histogramBytes
	if _, aggregates := e.(*parser.AggregateExpr); aggregates {
		s.buffers += out.series * (groupBytes + out.labelBytes)
		s.tables += cells*accumulatorBytes + 2*out.points*out.histogramBytes
	} else if s.kept {
		s.buffers += out.series * (columnBytes + out.labelBytes)
		s.tables += tableBytes
	}
	// One vector runs at a time, so the buffers of the goroutines count only once.
	if run := min(tableBytes, (workers-1)*stream.WorkerBytes); run > s.largestRun {
		s.buffers, s.largestRun = s.buffers+run-s.largestRun, run
	}
}
