// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// ErrInvalidHistogram is wrapped by the errors about a histogram in a block that a write would
// reject. Prometheus and earlier releases may have stored such a histogram.
var ErrInvalidHistogram = errors.New("invalid histogram")

// checkHistogram applies the checks of a write to a sample of a block. Floats always pass.
func checkHistogram(x Sample) error {
	switch {
	case x.H == nil && x.FH == nil:
		return nil
	case !x.Valid():
		return fmt.Errorf("%w at %s: its schema, buckets and counts do not agree", ErrInvalidHistogram, timeutil.FormatMillis(x.T))
	case !x.Computable():
		return fmt.Errorf("%w at %s: its zero threshold is negative or not finite", ErrInvalidHistogram, timeutil.FormatMillis(x.T))
	}
	return nil
}

// eachInvalidHistogram calls f for each sample of a chunk that fails checkHistogram, until f returns
// an error. Of a chunk of floats, it decodes only the first sample.
func eachInvalidHistogram(chunk chunkenc.Chunk, f func(t int64, cause error) error) error {
	it := chunk.Iterator(nil)
	for vt := it.Next(); vt != chunkenc.ValNone && vt != chunkenc.ValFloat; vt = it.Next() {
		cause := checkHistogram(SampleAt(it, vt))
		if cause == nil {
			continue
		}
		if err := f(it.AtT(), cause); err != nil {
			return err
		}
	}
	return it.Err()
}

// InvalidHistograms describes the histograms that DropInvalidHistograms has removed from a block.
type InvalidHistograms struct {
	Count uint64
	First string // The series, the time and the fault of the first one.
}

// String describes the histograms in one line.
func (h InvalidHistograms) String() string {
	return fmt.Sprintf("histograms that a write would reject are left out (%d), first in %s", h.Count, h.First)
}

// DropInvalidHistograms adds tombstones to the block in dir for the histograms that PrepareImport
// refuses. It replaces the tombstones file, so the block may consist of hard links.
func DropInvalidHistograms(ctx context.Context, dir string) (dropped InvalidHistograms, _ error) {
	dead, err := blocks.ReadTombstones(dir)
	if err != nil {
		return dropped, err
	}
	added := tombstones.NewMemTombstones()
	err = withBlock(dir, func(b *blockfile.Block) error {
		return eachSeries(b, func(x blockSeries) error {
			deleted, err := dead.Get(x.ref)
			if err != nil {
				return err
			}
			invalid, err := dropped.find(x, deleted)
			if err != nil {
				return fmt.Errorf("series %s: %w", x.labels, err)
			}
			if len(invalid) > 0 {
				blockfile.AddTombstones(added, x.ref, invalid...)
			}
			return progress.Advance(ctx)
		})
	})
	if err != nil || dropped.Count == 0 {
		return dropped, err
	}
	_, err = tombstones.WriteFile(slog.New(slog.DiscardHandler), dir, blocks.NewTombstones(dead, added))
	return dropped, err
}

// find counts the invalid histograms of a series that are not deleted yet, and returns their times.
func (h *InvalidHistograms) find(x blockSeries, deleted tombstones.Intervals) (invalid tombstones.Intervals, _ error) {
	record := func(t int64, cause error) error {
		if slices.ContainsFunc(deleted, func(d tombstones.Interval) bool { return d.InBounds(t) }) {
			return nil
		}
		if h.Count == 0 {
			h.First = fmt.Sprintf("series %.200s: %s", x.labels, cause)
		}
		h.Count++
		invalid = append(invalid, tombstones.Interval{Mint: t, Maxt: t})
		return nil
	}
	for _, m := range x.chunks {
		chunk, err := x.open(m)
		if err != nil {
			return nil, err
		}
		before := len(invalid)
		if err := eachInvalidHistogram(chunk, record); err != nil {
			return nil, err
		}
		// A chunk has one schema and one zero threshold, so a single tombstone usually does.
		found := len(invalid) - before
		if found > 0 && found == chunk.NumSamples() {
			invalid = append(invalid[:before], tombstones.Interval{Mint: m.MinTime, Maxt: m.MaxTime})
		}
	}
	return invalid, nil
}
