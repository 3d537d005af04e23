// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/expiry"
	"github.com/deucaliondb/deucalion/storage/querier"
)

// PreviewPolicy estimates the data that a retention policy would remove now, from this node and
// from object storage. bucketRetention is the age at which whole blocks would expire there, or 0.
func (l *LongTerm) PreviewPolicy(ctx context.Context, p expiry.Policy, bucketRetention time.Duration) (*expiry.Preview, error) {
	f := l.repl.FSM
	p = p.At(min(f.MaxTime(), time.Now().UnixMilli()))
	e, before := NewEstimator(p), p.HighestCutoff()
	step := progress.Begin(ctx, "Reading the local indexes", 0, "blocks")
	err := f.Storage().VisitSources(math.MaxInt64, func(s *querier.Source, cutoff int64) error {
		defer step.Add(1)
		return errors.Join(e.Match(ctx, s), e.Add(ctx, s, cutoff, LocalBlocks))
	})
	step.End()
	if err != nil || !f.Settings().Bucket {
		return e.Result(), err
	}
	c, err := l.catalog.Get()
	if err != nil {
		return nil, err
	}
	scope := bucket.ScopeOf(l.externalLabels())
	whole := func(b bucket.Block) bool {
		return bucketRetention > 0 && b.MaxTime <= time.Now().Add(-bucketRetention).UnixMilli()
	}
	affected := func(b bucket.Block) bool { return b.MinTime < before || whole(b) }
	err = eachBlock(ctx, "Measuring the expired series in the bucket", c.Blocks, affected, func(b bucket.Block) error {
		where := ReadOnlyBlocks
		if b.Writable(scope) && !b.NoCompact {
			where = BucketBlocks
		}
		err := l.repl.bucketCache.VisitSource(ctx, c, b, func(s *querier.Source) error {
			if whole(b) {
				return e.AddWhole(ctx, s, where)
			}
			return e.Add(ctx, s, storage.NoTime, where)
		})
		if err != nil {
			return fmt.Errorf("read block %s in object storage: %w", b.ULID, err)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	err = l.matchInBucket(ctx, e, c)
	result := e.Result()
	if err != nil {
		result.Warnings = append(result.Warnings, fmt.Sprintf("series that are only in object storage were not matched: %v", err))
	}
	return result, ctx.Err()
}

// matchInBucket matches the series of the blocks that are not copies of local samples.
func (l *LongTerm) matchInBucket(ctx context.Context, e *Estimator, c bucket.Catalog) error {
	notLocal := func(b bucket.Block) bool { return !b.Mirrored() || b.MinTime < c.Kept }
	return eachBlock(ctx, "Matching the series in the bucket", c.Blocks, notLocal, func(b bucket.Block) error {
		return l.repl.bucketCache.VisitSource(ctx, bucket.Catalog{}, b, func(s *querier.Source) error { return e.Match(ctx, s) })
	})
}

// eachBlock calls visit for the readable blocks that are wanted, as a step with the given name.
func eachBlock(ctx context.Context, name string, all []bucket.Block, wanted func(bucket.Block) bool, visit func(bucket.Block) error) error {
	blocks := slices.DeleteFunc(slices.Clone(all), func(b bucket.Block) bool { return !b.Readable() || !wanted(b) })
	step := progress.Begin(ctx, name, int64(len(blocks)), "blocks")
	defer step.End()
	for _, b := range blocks {
		if err := visit(b); err != nil {
			return err
		}
		step.Add(1)
	}
	return nil
}
