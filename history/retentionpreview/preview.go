// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package retentionpreview estimates how much data each rule of a retention policy would remove,
// and how much a change of the policy has hidden. It reads the indexes of the blocks, but hardly
// any samples.
//
// Package storage/expiry defines the policy, and cluster/retention enforces it. The preview of a
// delete is part of the admin API.
package retentionpreview

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/store"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/expiry"
	"github.com/deucaliondb/deucalion/storage/querier"
)

// Options configure a Previewer.
type Options struct {
	FSM     *fsm.FSM
	Catalog *bucket.CatalogReader
	// Bucket reads the blocks in object storage. It is nil if the node has no bucket.
	Bucket *store.Store
	// Labels returns the external labels that are in effect in the cluster.
	Labels     func() labels.Labels
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Previewer measures the effect of the retention on a node and its bucket. Safe for concurrent use.
type Previewer struct {
	fsm     *fsm.FSM
	catalog *bucket.CatalogReader
	bucket  *store.Store
	labels  func() labels.Labels
	logger  *slog.Logger

	hidden   atomic.Pointer[latestCount]
	failures prometheus.Counter
}

// New returns a Previewer, which counts hidden samples only while Run is running.
func New(o Options) *Previewer {
	v := &Previewer{fsm: o.FSM, catalog: o.Catalog, bucket: o.Bucket, labels: o.Labels, logger: o.Logger}
	v.failures = v.registerHiddenMetrics(o.Registerer)
	return v
}

// PreviewPolicy estimates the data that a retention policy would remove now, from this node and
// from object storage. bucketRetention is the age at which whole blocks would expire there, or 0.
func (v *Previewer) PreviewPolicy(ctx context.Context, p expiry.Policy, bucketRetention time.Duration) (*expiry.Preview, error) {
	f := v.fsm
	p = p.At(min(f.MaxTime(), time.Now().UnixMilli()))
	e, before := newEstimator(p), p.HighestCutoff()
	step := progress.Begin(ctx, "Reading the local indexes", 0, "blocks")
	err := f.Storage().VisitSources(math.MaxInt64, func(s *querier.Source, cutoff int64) error {
		defer step.Add(1)
		return errors.Join(e.Match(ctx, s), e.Add(ctx, s, cutoff, localBlocks))
	})
	step.End()
	if err != nil || !f.Settings().Bucket {
		return e.Result(), err
	}
	c, err := v.catalog.Get()
	if err != nil {
		return nil, err
	}
	scope := bucket.ScopeOf(v.labels())
	whole := func(b bucket.Block) bool {
		return bucketRetention > 0 && b.MaxTime <= time.Now().Add(-bucketRetention).UnixMilli()
	}
	affected := func(b bucket.Block) bool { return b.MinTime < before || whole(b) }
	err = eachBlock(ctx, "Measuring the expired series in the bucket", c.Blocks, affected, func(b bucket.Block) error {
		where := readOnlyBlocks
		if b.Writable(scope) && !b.NoCompact {
			where = bucketBlocks
		}
		err := v.bucket.VisitSource(ctx, c, b, func(s *querier.Source) error {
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
	err = v.matchInBucket(ctx, e, c)
	result := e.Result()
	if err != nil {
		result.Warnings = append(result.Warnings, fmt.Sprintf("series that are only in object storage were not matched: %v", err))
	}
	return result, ctx.Err()
}

// matchInBucket matches the series of the blocks that are not copies of local samples.
func (v *Previewer) matchInBucket(ctx context.Context, e *estimator, c bucket.Catalog) error {
	notLocal := func(b bucket.Block) bool { return !b.Mirrored() || b.MinTime < c.Kept }
	return eachBlock(ctx, "Matching the series in the bucket", c.Blocks, notLocal, func(b bucket.Block) error {
		return v.bucket.VisitSource(ctx, bucket.Catalog{}, b, func(s *querier.Source) error { return e.Match(ctx, s) })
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
