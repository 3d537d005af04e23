// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/query/eval"
	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// selection holds the series of one selector of a PromQL query.
type selection struct {
	set      storage.SeriesSet
	selector *parser.VectorSelector
	hints    storage.SelectHints
	// unused is set for the second argument of info, which the engine selects but never reads.
	unused bool

	series     []storage.Series
	labelBytes int64 // total of all series
	shared     bool  // All series implement seriesutil.SharedSeries. Those of remote read do not.
}

// selectedSeriesBytes is the memory of a selected series without its labels, unless the series
// reports more through the sized interface.
const selectedSeriesBytes = 200

// seriesPerCheck is how many series load reads before it yields and checks for cancellation again.
const seriesPerCheck = 64

// load reads the series and charges them to m. A storage error is left for the engine to find.
func (s *selection) load(p *plan, m *readbudget.Meter) error {
	a := seriesutil.ArenaFromContext(p.ctx)
	s.shared = true
	for n := 1; !s.unused && s.set.Next(); n++ {
		if n%seriesPerCheck == 0 {
			p.task.Yield(p.ctx)
			if err := eval.ContextError(p.ctx); err != nil {
				return err
			}
		}
		series := s.set.At()
		_, isShared := series.(seriesutil.SharedSeries)
		bytes := int64(series.Labels().ByteSize())
		s.series, s.labelBytes, s.shared = seriesutil.Append(a, s.series, series), s.labelBytes+bytes, s.shared && isShared
		if x, ok := series.(seriesutil.Sized); ok {
			bytes += int64(x.ExtraBytes())
		}
		p.selectedBytes += selectedSeriesBytes + bytes
		if err := m.Charge(selectedSeriesBytes + bytes); err != nil {
			return err
		}
	}
	return nil
}

// operandSelection returns the selection for a selector that stands for a streamed operand.
func operandSelection(v *parser.VectorSelector, o eval.Operand) *selection {
	s := &selection{set: storage.EmptySeriesSet(), selector: v, series: o.Series}
	for _, series := range o.Series {
		s.labelBytes += int64(series.Labels().ByteSize())
	}
	return s
}

// replay returns the series of s for an engine. They must be loaded before the set is read.
func (s *selection) replay() storage.SeriesSet { return &replayedSet{selection: s} }

type replayedSet struct {
	*selection
	visited int
}

// Next implements storage.SeriesSet.
func (s *replayedSet) Next() bool {
	s.visited++
	return s.visited <= len(s.series)
}

// At implements storage.SeriesSet.
func (s *replayedSet) At() storage.Series { return s.series[s.visited-1] }

// Err implements storage.SeriesSet.
func (s *replayedSet) Err() error { return s.set.Err() }

// Warnings implements storage.SeriesSet.
func (s *replayedSet) Warnings() annotations.Annotations { return s.set.Warnings() }
