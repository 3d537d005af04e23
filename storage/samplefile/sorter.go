// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package samplefile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"time"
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

// blockRange is one of TSDB's compaction ranges, in milliseconds. It is short enough for retention to
// free the disk in steps, and long enough that a year needs fewer than 500 blocks.
const blockRange = int64(18 * time.Hour / time.Millisecond)

type float struct {
	t int64
	v float64
}

// timeRange includes both of its ends.
type timeRange struct{ mint, maxt int64 }

// Sorter turns samples in any order into blocks, with an external merge sort. Whenever its buffer is
// full, it writes it as one temporary block, called a run.
type Sorter struct {
	dir      string
	maxBytes int

	buffer []*Series
	bytes  int
	runs   []*blockfile.Block
	spans  map[int64]*timeRange // The samples of each block, by its start.
	span   *timeRange           // That of the latest sample.
	merger merger
}

// NewSorter returns a Sorter that buffers up to maxBytes, and writes to the existing directory dir.
func NewSorter(dir string, maxBytes int) *Sorter {
	return &Sorter{dir: dir, maxBytes: maxBytes, spans: map[int64]*timeRange{}}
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
	s.extendSpan(x.T)
	if s.bytes < s.maxBytes {
		return nil
	}
	return s.writeRun(ctx)
}

func (s *Series) sliceBytes() int {
	return cap(s.floats)*int(unsafe.Sizeof(float{})) + cap(s.others)*int(unsafe.Sizeof(storage.Sample{}))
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

func (s *Sorter) extendSpan(t int64) {
	if s.span != nil && s.span.mint <= t && t <= s.span.maxt {
		return
	}
	start := t - (t%blockRange+blockRange)%blockRange
	s.span = s.spans[start]
	if s.span == nil {
		s.span = &timeRange{t, t}
		s.spans[start] = s.span
	}
	*s.span = timeRange{min(s.span.mint, t), max(s.span.maxt, t)}
}

func (s *Sorter) writeRun(ctx context.Context) error {
	s.sortBuffer()
	all := timeRange{math.MaxInt64, math.MinInt64}
	for _, span := range s.spans {
		all = timeRange{min(all.mint, span.mint), max(all.maxt, span.maxt)}
	}
	dir, err := s.write(ctx, all, nil)
	if err != nil {
		return err
	}
	run, err := blockfile.Open(dir)
	if err != nil {
		return err
	}
	for _, series := range s.buffer {
		series.floats, series.others = nil, nil
	}
	s.runs, s.buffer, s.bytes = append(s.runs, run), nil, 0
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
	step := progress.Begin(ctx, "Writing blocks", int64(len(s.spans)), "blocks")
	defer step.End()
	for _, start := range slices.Sorted(maps.Keys(s.spans)) {
		dir, err := s.write(ctx, *s.spans[start], s.runs)
		if err != nil {
			return nil, err
		}
		dirs = append(dirs, dir)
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

// write writes one block with the samples that the runs and the sorted buffer have in r.
func (s *Sorter) write(ctx context.Context, r timeRange, runs []*blockfile.Block) (dir string, err error) {
	var queriers []promstorage.Querier
	for _, run := range runs {
		q, err := blockfile.NewQuerier(run, r.mint, r.maxt)
		if err != nil {
			return "", err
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
	dir = filepath.Join(s.dir, id.String())
	meta := tsdb.BlockMeta{ULID: id, MinTime: r.mint, MaxTime: r.maxt + 1, Compaction: tsdb.BlockMetaCompaction{Level: 1, Sources: []ulid.ULID{id}}}
	if _, err := blocks.Write(ctx, dir, meta, open); err != nil {
		return "", fmt.Errorf("%w; TMPDIR needs space for the compressed samples, twice", err)
	}
	return dir, nil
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
