// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/fsm/digest"
	own "github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// neighborRange is how far around an outage the replicated samples are read. They show the interval
// of a series that has few samples in the local store.
const neighborRange = 15 * time.Minute

// reportRange replaces neighborRange for the series up. It shows the schedule of an hourly target.
const reportRange = 5 * time.Hour

// writeMissing writes a block to dir with the samples between mint and maxt that are in the local
// store but not in state, and reports whether there are any. See filter.
func (s *store) writeMissing(
	ctx context.Context, state storage.Queryable, dir string, mint, maxt int64, pacer *digest.Pacer, skipFailed bool,
) (wrote bool, err error) {
	local, err := s.db.Querier(mint, maxt)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, local.Close()) }()
	replicated, err := state.Querier(mint-neighborRange.Milliseconds(), maxt+neighborRange.Milliseconds())
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, replicated.Close()) }()
	reports, err := state.Querier(mint-reportRange.Milliseconds(), maxt+reportRange.Milliseconds())
	if err != nil {
		return false, err
	}
	step := func() { _ = pacer.Step(ctx) } // Its callers check ctx themselves.
	targets, err := s.decideScrapes(ctx, local, reports, step, skipFailed)
	if err = errors.Join(err, reports.Close()); err != nil {
		return false, err
	}
	pass := 0
	m, err := blocks.Write(ctx, dir, tsdb.BlockMeta{ULID: ulid.Make(), MinTime: mint, MaxTime: maxt + 1}, func() storage.SeriesSet {
		pass++
		sorted := pass > 1 // A sort cannot be paced, and the first pass only collects symbols.
		return &missingSeriesSet{
			SeriesSet:  local.Select(ctx, sorted, nil, allSeries),
			replicated: seriesCursor{open: func() storage.SeriesSet { return replicated.Select(ctx, true, nil, allSeries) }, step: step},
			step:       step,
			filter:     filter{skipFailed, targets},
			reconcile: func(ls labels.Labels, samples []own.Sample) ([]own.Sample, error) {
				return s.reconcileAlert(ctx, state, ls, samples, maxt)
			},
		}
	})
	return m.Stats.NumSamples > 0, err
}

// missingSeriesSet iterates over the local series and omits the samples that are already
// replicated. Both sets must be sorted. It reads the replicated set only as far as samples are
// requested, so a pass over the labels costs nothing there.
type missingSeriesSet struct {
	storage.SeriesSet
	replicated seriesCursor
	step       func() // Called for each series.
	filter     filter
	reconcile  func(labels.Labels, []own.Sample) ([]own.Sample, error)

	local, known sampleBuffer
}

func (s *missingSeriesSet) Next() bool {
	s.step()
	return s.SeriesSet.Next()
}

// At returns a series whose samples must be read before those of later series.
func (s *missingSeriesSet) At() storage.Series {
	local := s.SeriesSet.At()
	return &storage.SeriesEntry{Lset: local.Labels(), SampleIteratorFn: func(chunkenc.Iterator) chunkenc.Iterator {
		b := &s.local
		b.load(local)
		s.known.load(s.replicated.find(local.Labels()))
		samples, err := s.reconcile(local.Labels(), b.samples)
		b.samples = s.filter.appendMissing(b.samples[:0], local.Labels(), samples, s.known.samples)
		b.err = errors.Join(b.err, err, s.known.err)
		return b
	}}
}

func (s *missingSeriesSet) Err() error { return errors.Join(s.SeriesSet.Err(), s.replicated.err()) }

// seriesCursor looks up series in a sorted set, in ascending order.
type seriesCursor struct {
	open func() storage.SeriesSet
	step func() // Called for each series that is passed.

	set  storage.SeriesSet // Nil until it is needed.
	more bool              // Whether set has a current series.
}

// find advances to the series ls. It returns nil if there is none.
func (c *seriesCursor) find(ls labels.Labels) storage.Series {
	if c.set == nil {
		c.set = c.open()
		c.more = c.set.Next()
	}
	for ; c.more; c.more = c.set.Next() {
		series := c.set.At()
		if order := labels.Compare(series.Labels(), ls); order == 0 {
			return series
		} else if order > 0 {
			break
		}
		c.step()
	}
	return nil
}

func (c *seriesCursor) err() error {
	if c.set == nil {
		return nil
	}
	return c.set.Err()
}
