// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/internal/lifecycle/expiry"
	"github.com/deucaliondb/deucalion/server/internal/retentionpreview"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/view"
)

// PreviewPolicy estimates the data that a retention policy would remove now, from this node and
// from object storage. bucketRetention is the age at which whole blocks would expire there, or 0.
func (l *LongTerm) PreviewPolicy(ctx context.Context, p expiry.Policy, bucketRetention time.Duration) (*expiry.Preview, error) {
	f := l.repl.FSM
	p = p.At(min(f.MaxTime(), time.Now().UnixMilli()))
	e, before := retentionpreview.New(p), p.HighestCutoff()
	err := f.Storage().VisitSources(math.MaxInt64, func(s *view.Source, cutoff int64) error {
		return errors.Join(e.Match(ctx, s), e.Add(ctx, s, cutoff, retentionpreview.Local))
	})
	if err != nil || !f.Settings().Bucket {
		return e.Result(), err
	}
	c, err := l.catalog.Get()
	if err != nil {
		return nil, err
	}
	scope := catalog.ScopeOf(l.externalLabels())
	for _, b := range c.Blocks {
		whole := bucketRetention > 0 && b.MaxTime <= time.Now().Add(-bucketRetention).UnixMilli()
		if b.MinTime >= before && !whole || !b.Readable() {
			continue
		}
		where := retentionpreview.ReadOnly
		if b.Writable(scope) && !b.NoCompact {
			where = retentionpreview.Bucket
		}
		err := l.repl.bucketCache.VisitSource(ctx, c, b, func(s *view.Source) error {
			if whole {
				return e.AddWhole(ctx, s, where)
			}
			return e.Add(ctx, s, storage.NoTime, where)
		})
		if err != nil {
			return nil, fmt.Errorf("read block %s in object storage: %w", b.ULID, err)
		}
	}
	err = l.matchInBucket(ctx, e, c)
	result := e.Result()
	if err != nil {
		result.Warnings = append(result.Warnings, fmt.Sprintf("series that are only in object storage were not matched: %v", err))
	}
	return result, ctx.Err()
}

// matchInBucket matches the series of the blocks that are not copies of local samples.
func (l *LongTerm) matchInBucket(ctx context.Context, e *retentionpreview.Estimator, c catalog.Catalog) error {
	for _, b := range c.Blocks {
		if !b.Readable() || b.Mirrored() && b.MinTime >= c.Kept {
			continue
		}
		if err := l.repl.bucketCache.VisitSource(ctx, catalog.Catalog{}, b, func(s *view.Source) error { return e.Match(ctx, s) }); err != nil {
			return err
		}
	}
	return nil
}
