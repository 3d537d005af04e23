// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockfile

// The code in samplecount*.go counts the samples of a TSDB block, and checks that a storage
// contains them. Deleted samples do not count. Time ranges are closed, in milliseconds.

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/deucaliondb/deucalion/internal/progress"
)

var allSeries = labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")

// SampleStats describes a set of samples. The times are meaningless if there are none.
type SampleStats struct {
	Samples          uint64
	MinTime, MaxTime int64
}

// CountSamples describes the samples between mint and maxt of the block in dir.
func CountSamples(ctx context.Context, dir string, mint, maxt int64) (SampleStats, error) {
	s := SampleStats{MinTime: math.MaxInt64, MaxTime: math.MinInt64}
	err := eachSeries(ctx, dir, mint, maxt, func(_ labels.Labels, it chunks.Iterator) error {
		for it.Next() {
			c := it.At()
			s = SampleStats{s.Samples + uint64(c.Chunk.NumSamples()), min(s.MinTime, c.MinTime), max(s.MaxTime, c.MaxTime)}
		}
		return it.Err()
	})
	return s, err
}

// SamplesBefore returns the number of samples of the block in dir that are older than the cutoff of
// their series.
func SamplesBefore(ctx context.Context, dir string, cutoff func(labels.Labels) int64) (n uint64, err error) {
	err = eachSeries(ctx, dir, math.MinInt64, math.MaxInt64, func(ls labels.Labels, it chunks.Iterator) error {
		for end := cutoff(ls); it.Next() && it.At().MinTime < end; {
			if c := it.At(); c.MaxTime < end {
				n += uint64(c.Chunk.NumSamples())
				continue
			}
			samples := it.At().Chunk.Iterator(nil)
			for samples.Next() != chunkenc.ValNone && samples.AtT() < end {
				n++
			}
			return samples.Err()
		}
		return it.Err()
	})
	return n, err
}

// MissingSamples returns the number of samples between mint and maxt of the block in dir for which
// q has no sample with the same labels and timestamp. Values are not compared, because the first
// write wins. Samples that are older than the cutoff of their series do not count.
func MissingSamples(ctx context.Context, dir string, mint, maxt int64, q storage.ChunkQuerier, cutoff func(labels.Labels) int64) (missing uint64, err error) {
	stored := q.Select(ctx, true, nil, allSeries)
	more := stored.Next()
	err = eachSeries(ctx, dir, mint, maxt, func(ls labels.Labels, wanted chunks.Iterator) error {
		for more && labels.Compare(stored.At().Labels(), ls) < 0 {
			more = stored.Next()
			progress.Tick(ctx)
		}
		have := chunkCursor{chunks: storage.NewListChunkSeriesIterator()}
		if more && labels.Equal(stored.At().Labels(), ls) {
			have.chunks = stored.At().Iterator(nil)
		}
		for from := cutoff(ls); wanted.Next(); {
			n, err := have.missing(wanted.At(), from)
			if err != nil {
				return err
			}
			missing += n
		}
		return errors.Join(wanted.Err(), have.chunks.Err())
	})
	return missing, errors.Join(err, stored.Err())
}

// chunkCursor moves forward through the chunks of one series.
type chunkCursor struct {
	chunks  chunks.Iterator
	current chunks.Meta
	samples chunkenc.Iterator // iterates over current; nil until the chunk is decoded
	done    bool
}

// seek moves to the first chunk that ends at or after t, and reports whether there is one.
func (c *chunkCursor) seek(t int64) bool {
	for !c.done && (c.current.Chunk == nil || c.current.MaxTime < t) {
		if c.done = !c.chunks.Next(); !c.done {
			c.current, c.samples = c.chunks.At(), nil
		}
	}
	return !c.done
}

// missing returns the number of timestamps in want, starting at from, that the series lacks.
func (c *chunkCursor) missing(want chunks.Meta, from int64) (n uint64, err error) {
	// An imported chunk usually stays as it is, so most chunks need no decoding.
	if c.seek(want.MinTime) && c.current.MinTime == want.MinTime && c.current.MaxTime == want.MaxTime &&
		c.current.Chunk.NumSamples() == want.Chunk.NumSamples() {
		return 0, nil
	}
	it := want.Chunk.Iterator(nil)
	for vt := it.Seek(from); vt != chunkenc.ValNone; vt = it.Next() {
		if !c.seek(it.AtT()) {
			n++
			continue
		}
		if c.samples == nil {
			c.samples = c.current.Chunk.Iterator(nil)
		}
		if c.samples.Seek(it.AtT()) == chunkenc.ValNone || c.samples.AtT() != it.AtT() {
			n++
		}
		if err := c.samples.Err(); err != nil {
			return n, err
		}
	}
	return n, it.Err()
}

// eachSeries calls f for each series of the block in dir, in the order of their labels.
func eachSeries(ctx context.Context, dir string, mint, maxt int64, f func(labels.Labels, chunks.Iterator) error) (err error) {
	defer func() {
		r := recover()
		if r != nil { // TSDB panics on some corrupt files, but a panic proves no corruption.
			err = fmt.Errorf("panic while reading the block: %v", r)
		}
	}()
	b, err := Open(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	q, err := NewChunkQuerier(b, mint, maxt)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, q.Close()) }()
	set := q.Select(ctx, true, nil, allSeries)
	for set.Next() {
		if err := errors.Join(f(set.At().Labels(), set.At().Iterator(nil)), progress.Advance(ctx)); err != nil {
			return err
		}
	}
	return set.Err()
}
