// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/fsm/digest"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// neighborRange is how far around an outage the replicated samples are read. They show the interval
// of a series that has few samples in the local store.
const neighborRange = 15 * time.Minute

// writeMissing writes a block to dir with the samples between mint and maxt that are in the local
// store but not in state, and reports whether there are any. A sample counts as present if state
// has a sample of the same series within half a scrape interval, because several islands scrape a
// target at slightly different times. skipFailed omits the samples of failed scrapes.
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
	all := labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")
	pass := 0
	m, err := blocks.Write(ctx, dir, tsdb.BlockMeta{ULID: ulid.Make(), MinTime: mint, MaxTime: maxt + 1}, func() storage.SeriesSet {
		pass++
		sorted := pass > 1 // A sort cannot be paced, and the first pass only collects symbols.
		return &missingSeriesSet{
			SeriesSet:      local.Select(ctx, sorted, nil, all),
			openReplicated: func() storage.SeriesSet { return replicated.Select(ctx, true, nil, all) },
			step:           func() { _ = pacer.Step(ctx) }, // Write checks ctx itself.
			skipFailed:     skipFailed,
		}
	})
	return m.Stats.NumSamples > 0, err
}

// missingSeriesSet iterates over the local series and omits the samples that are already
// replicated. Both sets must be sorted. It reads the replicated set only as far as samples are
// requested, so a pass over the labels costs nothing there.
type missingSeriesSet struct {
	storage.SeriesSet
	openReplicated func() storage.SeriesSet
	step           func() // Called for each series of either set.
	skipFailed     bool

	replicated storage.SeriesSet // Nil until it is needed.
	more       bool              // Whether replicated has a current series.
}

func (s *missingSeriesSet) Next() bool {
	s.step()
	return s.SeriesSet.Next()
}

// At returns a series whose samples must be read before those of later series.
func (s *missingSeriesSet) At() storage.Series {
	local := s.SeriesSet.At()
	return &storage.SeriesEntry{Lset: local.Labels(), SampleIteratorFn: func(chunkenc.Iterator) chunkenc.Iterator {
		missing := local
		if replicated := s.find(local.Labels()); replicated != nil {
			missing = missingSeries{local, replicated}
		}
		if s.skipFailed {
			return successIterator{missing.Iterator(nil), local.Labels()}
		}
		return missing.Iterator(nil)
	}}
}

// find advances the replicated set to the series ls. It returns nil if there is none.
func (s *missingSeriesSet) find(ls labels.Labels) storage.Series {
	if s.replicated == nil {
		s.replicated = s.openReplicated()
		s.more = s.replicated.Next()
	}
	for ; s.more; s.more = s.replicated.Next() {
		series := s.replicated.At()
		if order := labels.Compare(series.Labels(), ls); order == 0 {
			return series
		} else if order > 0 {
			break
		}
		s.step()
	}
	return nil
}

func (s *missingSeriesSet) Err() error {
	if s.replicated == nil {
		return s.SeriesSet.Err()
	}
	return errors.Join(s.SeriesSet.Err(), s.replicated.Err())
}

// missingSeries is a local series without the samples that are close to a replicated sample.
type missingSeries struct {
	storage.Series
	replicated storage.Series
}

func (l missingSeries) Iterator(chunkenc.Iterator) chunkenc.Iterator {
	return &missingIterator{
		Iterator: l.Series.Iterator(nil), replicated: l.replicated.Iterator(nil), tolerance: l.interval() / 2,
		neighbor: math.MinInt64,
	}
}

// interval estimates the scrape interval in milliseconds as the median distance between two
// samples. The smallest distance would be too short after a make-up scrape, and the largest may
// span an outage. It assumes two seconds if there are too few samples.
func (l missingSeries) interval() int64 {
	const enough = 3
	gaps := gapsOf(l.Series)
	if len(gaps) < enough {
		if replicated := gapsOf(l.replicated); len(replicated) >= enough {
			gaps = replicated
		}
	}
	if len(gaps) == 0 {
		return 2000
	}
	slices.Sort(gaps)
	return gaps[(len(gaps)-1)/2]
}

// gapsOf returns the distances between the samples of s.
func gapsOf(s storage.Series) (gaps []int64) {
	last := int64(math.MinInt64)
	for it := s.Iterator(nil); it.Next() != chunkenc.ValNone; last = it.AtT() {
		if last != math.MinInt64 {
			gaps = append(gaps, it.AtT()-last)
		}
	}
	return gaps
}

type missingIterator struct {
	chunkenc.Iterator
	replicated chunkenc.Iterator
	tolerance  int64
	// The first replicated timestamp that is at most tolerance before the current sample, or MaxInt64.
	neighbor int64
}

func (l *missingIterator) Next() chunkenc.ValueType {
	v := l.Iterator.Next()
	for ; v != chunkenc.ValNone; v = l.Iterator.Next() {
		t := l.AtT()
		if from := t - l.tolerance; l.neighbor < from {
			l.neighbor = math.MaxInt64
			if l.replicated.Seek(from) != chunkenc.ValNone {
				l.neighbor = l.replicated.AtT()
			}
		}
		if l.neighbor > t+l.tolerance {
			break
		}
	}
	return v
}

func (l *missingIterator) Err() error { return errors.Join(l.Iterator.Err(), l.replicated.Err()) }
