// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/progress"
)

var errLost = errors.New("samples were deleted or lost")

// compareWith returns errLost if an old backup has a sample that has not expired, and that the new
// one neither holds nor refers to. It reads only the blocks that differ.
func (t *backupRun) compareWith(ctx context.Context, old *Backup) error {
	expected, err := t.backup.expectedRanges()
	if err != nil {
		return err
	}
	step := progress.Begin(ctx, "Comparing with the previous backup", int64(len(t.backup.Blocks)), "blocks")
	defer step.End()
	for _, x := range t.backup.Blocks {
		earlier, shared := old.overlapping(x), within(expected, x)
		overlaps := func(o Block) bool { return len(within(shared, o)) > 0 }
		if slices.Contains(earlier, x) || !slices.ContainsFunc(earlier, overlaps) {
			step.Skip(1)
			continue
		}
		err := t.withBlock(ctx, x, func(dir string) error {
			return withQuerier(dir, x.MinTime, x.MaxTime-1, func(have storage.Querier) error {
				return t.compareRanges(ctx, earlier, shared, have)
			})
		})
		if err != nil {
			return err
		}
		step.Add(1)
	}
	for _, o := range old.Blocks {
		uncovered := within(expected, o)
		for _, x := range t.backup.overlapping(o) {
			uncovered = uncovered.Remove(bucket.Range{From: x.MinTime, To: x.MaxTime})
		}
		if err := t.compareRanges(ctx, []Block{o}, uncovered, storage.NoopQuerier()); err != nil {
			return err
		}
	}
	return nil
}

// compareRanges returns errLost if have lacks an unexpired sample that the old blocks have in the
// ranges.
func (t *backupRun) compareRanges(ctx context.Context, old []Block, ranges bucket.Ranges, have storage.Querier) error {
	for _, x := range old {
		for _, part := range within(ranges, x) {
			var d difference
			err := t.withBlock(ctx, x, func(dir string) error {
				return withQuerier(dir, part.From, part.To-1, func(want storage.Querier) error {
					return d.addAll(ctx, want, have, part.From, t.backup.RetentionPolicy)
				})
			})
			if err != nil && !errors.Is(err, bucket.ErrCorrupt) { // A corrupt block is not worth keeping.
				return err
			}
			if d.missing+d.changed > 0 {
				return errLost
			}
		}
	}
	return nil
}

// expectedRanges returns the time ranges that have neither expired nor been left to long-term
// storage.
func (b *Backup) expectedRanges() (bucket.Ranges, error) {
	local := b.Retention.Cutoff
	if !b.hadBucket() {
		return bucket.Ranges{{From: local, To: math.MaxInt64}}, nil
	}
	inBucket := cutoffFor(b.Retention.BucketRetention) + expiryMargin.Milliseconds()
	expected := bucket.Ranges{{From: min(local, inBucket), To: math.MaxInt64}}
	if b.SelfContained {
		return expected, nil
	}
	c, err := catalogOf(b.LongTerm)
	for _, x := range c.Blocks {
		left := bucket.Range{From: x.MinTime, To: min(x.MaxTime, max(local, c.Kept))}
		if x.Readable() && left.From < left.To {
			expected = expected.Remove(left)
		}
	}
	return expected, err
}

// within returns the parts of the ranges that the block x covers.
func within(ranges bucket.Ranges, x Block) bucket.Ranges {
	before, after := bucket.Range{From: math.MinInt64, To: x.MinTime}, bucket.Range{From: x.MaxTime, To: math.MaxInt64}
	return ranges.Remove(before).Remove(after)
}
