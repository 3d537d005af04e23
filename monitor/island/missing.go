// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/storage/blocks"
)

// writeMissing writes a block to dir with the samples between mint and maxt that are in the local
// store but not in state, and reports whether there are any. A sample counts as present if state
// has a sample of the same series within half a scrape interval, because several islands scrape a
// target at slightly different times.
func (s *store) writeMissing(ctx context.Context, state storage.Queryable, dir string, mint, maxt int64) (wrote bool, err error) {
	local, err := s.db.Querier(mint, maxt)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, local.Close()) }()
	replicated, err := state.Querier(mint-backfillBlockDuration.Milliseconds(), maxt+backfillBlockDuration.Milliseconds())
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, replicated.Close()) }()
	all := labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")
	m, err := blocks.Write(ctx, dir, tsdb.BlockMeta{ULID: ulid.Make(), MinTime: mint, MaxTime: maxt + 1}, func() storage.SeriesSet {
		existing := replicated.Select(ctx, true, nil, all)
		return &missingSeriesSet{SeriesSet: local.Select(ctx, true, nil, all), replicated: existing, more: existing.Next()}
	})
	return m.Stats.NumSamples > 0, err
}

// missingSeriesSet iterates over the local series and omits the samples that are already
// replicated. Both sets must be sorted.
type missingSeriesSet struct {
	storage.SeriesSet
	replicated storage.SeriesSet
	more       bool // Whether replicated has a current series.
}

func (s *missingSeriesSet) Next() bool {
	if !s.SeriesSet.Next() {
		return false
	}
	for s.more && labels.Compare(s.replicated.At().Labels(), s.SeriesSet.At().Labels()) < 0 {
		s.more = s.replicated.Next()
	}
	return true
}

func (s *missingSeriesSet) At() storage.Series {
	local := s.SeriesSet.At()
	if s.more && labels.Equal(s.replicated.At().Labels(), local.Labels()) {
		return missingSeries{local, s.replicated.At()}
	}
	return local
}

func (s *missingSeriesSet) Err() error { return errors.Join(s.SeriesSet.Err(), s.replicated.Err()) }

// missingSeries is a local series without the samples that are close to a replicated sample.
type missingSeries struct {
	storage.Series
	replicated storage.Series
}

func (l missingSeries) Iterator(chunkenc.Iterator) chunkenc.Iterator {
	return &missingIterator{
		Iterator: l.Series.Iterator(nil), replicated: l.replicated.Iterator(nil), tolerance: l.interval() / 2,
		before: math.MinInt64 / 2, after: math.MinInt64 / 2,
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
	// Replicated timestamps around the current sample. after is MaxInt64 if none follows.
	before, after int64
}

func (l *missingIterator) Next() chunkenc.ValueType {
	for {
		v := l.Iterator.Next()
		if v == chunkenc.ValNone {
			return v
		}
		t := l.AtT()
		for l.after < t {
			l.before, l.after = l.after, math.MaxInt64
			if l.replicated.Next() != chunkenc.ValNone {
				l.after = l.replicated.AtT()
			}
		}
		if t-l.before > l.tolerance && l.after-t > l.tolerance {
			return v
		}
	}
}

func (l *missingIterator) Err() error { return errors.Join(l.Iterator.Err(), l.replicated.Err()) }
