// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"math"
	"os"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/lifecycle/diskbudget"
	"github.com/deucaliondb/deucalion/internal/query/blockread"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/internal/util/progress"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/view"
)

// SetFloatEncoding sets the float encoding for blocks written from now on, either chunkenc.EncXOR
// or chunkenc.EncXOR2. XOR2 takes effect only once all nodes can read it (see Options.Newer).
func (s *storeState) SetFloatEncoding(e chunkenc.Encoding) { s.floatEncoding.Store(uint32(e)) }

func (s *storeState) effectiveFloatEncoding() chunkenc.Encoding {
	if chunkenc.Encoding(s.floatEncoding.Load()) == chunkenc.EncXOR2 && s.opts.Newer() {
		return chunkenc.EncXOR2
	}
	return chunkenc.EncXOR
}

// errNewerEncoding means that a block has chunks that some nodes of the cluster cannot read yet.
var errNewerEncoding = errors.New("block has chunks in an encoding that some nodes cannot read yet")

// readable reports whether all nodes can read chunks with encoding e.
func (s *storeState) readable(e chunkenc.Encoding) bool {
	return view.IsCompatibleEncoding(e) || s.opts.Newer()
}

// makeCompatible rewrites the block in dir in place if it has chunks that some versions of
// Prometheus or Thanos cannot read.
func (s *storeState) makeCompatible(ctx context.Context, dir string) error {
	compatible := true
	err := withBlock(dir, func(b *tsdb.Block) error {
		return eachSeries(b, func(x blockSeries) error {
			for _, m := range x.chunks {
				c, err := x.open(m)
				if err != nil {
					return err
				}
				compatible = compatible && view.IsCompatibleEncoding(c.Encoding())
			}
			return progress.Advance(ctx)
		})
	})
	if err != nil || compatible {
		return err
	}
	return s.reencode(ctx, diskbudget.Snapshot, dir)
}

// Reencode rewrites the block in dir in place, using the oldest chunk encoding that can hold each
// sample. Start timestamps are kept only if starts is true.
func Reencode(ctx context.Context, dir string, starts bool) error {
	tmpDir := dir + "-older"
	err := withBlock(dir, func(b *tsdb.Block) (err error) {
		q, err := blockread.NewQuerier(b, math.MinInt64, math.MaxInt64)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, q.Close()) }()
		all := labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")
		m := b.Meta()
		m.Stats = tsdb.BlockStats{}
		_, err = blocks.Write(ctx, tmpDir, m, func() storage.SeriesSet {
			set := q.Select(ctx, true, nil, all)
			if starts {
				return set
			}
			return view.WithoutStartTimestamps(set)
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
