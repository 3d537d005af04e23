// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"math"
	"os"
	"path/filepath"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
	"github.com/deucaliondb/deucalion/storage/querier"
)

// SetFloatEncoding sets the float encoding for blocks written from now on, either chunkenc.EncXOR
// or chunkenc.EncXOR2.
func (s *storeState) SetFloatEncoding(e chunkenc.Encoding) { s.floatEncoding.Store(uint32(e)) }

func (s *storeState) effectiveFloatEncoding() chunkenc.Encoding {
	if chunkenc.Encoding(s.floatEncoding.Load()) == chunkenc.EncXOR2 {
		return chunkenc.EncXOR2
	}
	return chunkenc.EncXOR
}

// makeCompatible rewrites the block in dir in place if it has chunks that some versions of
// Prometheus or Thanos cannot read.
func (s *storeState) makeCompatible(ctx context.Context, dir string) error {
	compatible := true
	err := withBlock(dir, func(b *blockfile.Block) error {
		return eachSeries(b, func(x blockSeries) error {
			for _, m := range x.chunks {
				c, err := x.open(m)
				if err != nil {
					return err
				}
				compatible = compatible && querier.IsCompatibleEncoding(c.Encoding())
			}
			return progress.Advance(ctx)
		})
	})
	if err != nil || compatible {
		return err
	}
	return s.withSpace(diskbudget.Snapshot, durable.Size(dir), filepath.Dir(dir), func() error { return reencode(ctx, dir) })
}

// reencode rewrites the block in dir in place, without start timestamps, using the oldest chunk
// encoding that can hold each sample.
func reencode(ctx context.Context, dir string) error {
	tmpDir := dir + "-older"
	err := withBlock(dir, func(b *blockfile.Block) (err error) {
		q, err := blockfile.NewQuerier(b, math.MinInt64, math.MaxInt64)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, q.Close()) }()
		all := labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")
		m := b.Meta()
		m.Stats = tsdb.BlockStats{}
		_, err = blocks.Write(ctx, tmpDir, m, func() storage.SeriesSet {
			return querier.WithoutStartTimestamps(q.Select(ctx, true, nil, all))
		})
		return err
	})
	if err != nil {
		return err
	}
	if err := durable.SyncDirs(tmpDir); err != nil {
		return err
	}
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	return durable.Rename(tmpDir, dir)
}
