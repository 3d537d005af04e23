// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package samplefile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"unsafe"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

type float struct {
	t int64
	v float64
}

// Sorter turns samples in any order into blocks, with an external merge sort. Whenever its buffer is
// full, it writes it as one temporary block, called a run.
type Sorter struct {
	dir      string
	maxBytes int

	buffer []*Series
	bytes  int
	runs   []*blockfile.Block
	spans  spans
	merger merger
}

// NewSorter returns a Sorter that buffers up to maxBytes, and writes to the existing directory dir.
func NewSorter(dir string, maxBytes int) *Sorter {
	return &Sorter{dir: dir, maxBytes: maxBytes, spans: spans{byWindow: map[int64]*span{}}}
}

// Add adds a sample.
func (s *Sorter) Add(ctx context.Context, series *Series, x storage.Sample) error {
	if series.floats == nil && series.others == nil {
		s.buffer = append(s.buffer, series)
		s.bytes += seriesBytes + int(series.Labels.ByteSize())
	}
	s.bytes -= series.sliceBytes()
	if x.H == nil && x.FH == nil && x.ST == 0 {
		series.floats = append(series.floats, float{x.T, x.V})
	} else {
		series.others = append(series.others, x)
		s.bytes += histogramBytes(x)
	}
	s.bytes += series.sliceBytes()
	s.spans.add(x.T)
	if s.bytes < s.maxBytes {
		return nil
	}
	return s.writeRun(ctx)
}

func (s *Series) sliceBytes() int {
	return cap(s.floats)*int(unsafe.Sizeof(float{})) + cap(s.others)*sampleBytes
}

func histogramBytes(x storage.Sample) int {
	switch {
	case x.H != nil:
		return int(unsafe.Sizeof(*x.H)) + 8*(len(x.H.PositiveSpans)+len(x.H.NegativeSpans)+
			len(x.H.PositiveBuckets)+len(x.H.NegativeBuckets)+len(x.H.CustomValues))
	case x.FH != nil:
		return x.FH.Size()
	}
	return 0
}

func (s *Sorter) writeRun(ctx context.Context) error {
	s.sortBuffer()
	dirs, err := s.write(ctx, rangeOf(s.buffer), nil)
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		run, err := blockfile.Open(dir)
		if err != nil {
			return err
		}
		s.runs = append(s.runs, run)
	}
	for _, series := range s.buffer {
		series.floats, series.others = nil, nil
	}
	s.buffer, s.bytes = nil, 0
	return nil
}

// sortBuffer keeps the order of equal elements, so that the first value at a timestamp wins.
func (s *Sorter) sortBuffer() {
	slices.SortStableFunc(s.buffer, func(a, b *Series) int { return labels.Compare(a.Labels, b.Labels) })
	for _, series := range s.buffer {
		sortByTime(series.floats, floatTime)
		sortByTime(series.others, sampleTime)
	}
}

// Finish writes the blocks, and returns their directories, oldest first.
func (s *Sorter) Finish(ctx context.Context) (dirs []string, err error) {
	s.sortBuffer()
	planned := s.spans.blocks()
	step := progress.Begin(ctx, "Writing blocks", int64(len(planned)), "blocks")
	defer step.End()
	for _, block := range planned {
		written, err := s.write(ctx, block.timeRange, s.runs)
		if err != nil {
			return nil, err
		}
		dirs = append(dirs, written...)
		step.Add(1)
	}
	return dirs, nil
}

// Conflicts returns nil, or an error that describes the samples that were left out because an earlier
// one has the same series and time, but another value. It is complete after Finish.
func (s *Sorter) Conflicts() error { return s.merger.conflictError() }

// Close closes the runs. The caller removes the directory.
func (s *Sorter) Close() (err error) {
	for _, run := range s.runs {
		err = errors.Join(err, run.Close())
	}
	return err
}

// write writes the samples that the runs and the sorted buffer have in r. It halves r until no series
// is too large for the memory, and returns the blocks of the parts that have samples.
func (s *Sorter) write(ctx context.Context, r timeRange, runs []*blockfile.Block) (dirs []string, err error) {
	conflicts := s.merger.conflicts
	dirs, err = s.writeBlock(ctx, r, runs)
	if !errors.Is(err, errSeriesTooLarge) {
		return dirs, err
	}
	s.merger.conflicts = conflicts // They are found again.
	middle := r.mint + (r.maxt-r.mint)/2
	older, err := s.write(ctx, timeRange{r.mint, middle}, runs)
	if err != nil {
		return nil, err
	}
	newer, err := s.write(ctx, timeRange{middle + 1, r.maxt}, runs)
	return append(older, newer...), err
}

// writeBlock returns the directory of one block, or none if r has no samples.
func (s *Sorter) writeBlock(ctx context.Context, r timeRange, runs []*blockfile.Block) ([]string, error) {
	s.merger.canSplit = r.mint < r.maxt
	var queriers []promstorage.Querier
	for _, run := range runs {
		q, err := blockfile.NewQuerier(run, r.mint, r.maxt)
		if err != nil {
			return nil, err
		}
		defer q.Close()
		queriers = append(queriers, q)
	}
	buffered := bufferedIn(s.buffer, r)
	open := func() promstorage.SeriesSet {
		var sets []promstorage.SeriesSet
		for _, q := range queriers {
			sets = append(sets, q.Select(ctx, true, nil, labels.MustNewMatcher(labels.MatchEqual, "", "")))
		}
		sets = append(sets, seriesutil.NewList(buffered, promstorage.EmptySeriesSet()))
		return mergedSet{seriesutil.MergeSets(concatenate, sets...), &s.merger}
	}
	id := ulid.Make()
	dir := filepath.Join(s.dir, id.String())
	meta := tsdb.BlockMeta{ULID: id, MinTime: r.mint, MaxTime: r.maxt + 1, Compaction: tsdb.BlockMetaCompaction{Level: 1, Sources: []ulid.ULID{id}}}
	meta, err := blocks.Write(ctx, dir, meta, open)
	if err != nil {
		return nil, fmt.Errorf("%w; TMPDIR needs space for the compressed samples, twice", err)
	}
	if meta.Stats.NumSamples == 0 {
		return nil, nil
	}
	return []string{dir}, nil
}

// rangeOf returns the time range of the sorted series.
func rangeOf(buffer []*Series) timeRange {
	r := timeRange{math.MaxInt64, math.MinInt64}
	for _, s := range buffer {
		if len(s.floats) > 0 {
			r = r.join(timeRange{s.floats[0].t, s.floats[len(s.floats)-1].t})
		}
		if len(s.others) > 0 {
			r = r.join(timeRange{s.others[0].T, s.others[len(s.others)-1].T})
		}
	}
	return r
}

// bufferedIn returns the parts of the sorted series in r, with one element for each label set.
func bufferedIn(buffer []*Series, r timeRange) (found []promstorage.Series) {
	for _, s := range buffer {
		floats, others := within(s.floats, r, floatTime), within(s.others, r, sampleTime)
		if len(floats)+len(others) == 0 {
			continue
		}
		part := bufferedPart{labels: s.Labels, floats: floats, others: others}
		last := len(found) - 1
		if last >= 0 && labels.Equal(found[last].Labels(), s.Labels) {
			found[last] = concatenate(found[last], part)
		} else {
			found = append(found, part)
		}
	}
	return found
}

func floatTime(f float) int64           { return f.t }
func sampleTime(x storage.Sample) int64 { return x.T }

func sortByTime[T any](list []T, timeOf func(T) int64) {
	byTime := func(a, b T) int { return cmp.Compare(timeOf(a), timeOf(b)) }
	if !slices.IsSortedFunc(list, byTime) {
		slices.SortStableFunc(list, byTime)
	}
}

func within[T any](sorted []T, r timeRange, timeOf func(T) int64) []T {
	compare := func(x T, t int64) int { return cmp.Compare(timeOf(x), t) }
	from, _ := slices.BinarySearchFunc(sorted, r.mint, compare)
	to, _ := slices.BinarySearchFunc(sorted, r.maxt+1, compare)
	return sorted[from:to]
}
