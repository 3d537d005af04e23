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

	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/view"
)

// SetFloatEncoding sets the encoding of floats in blocks that are written from now on: chunkenc.EncXOR or EncXOR2. It has an effect as soon as
// all nodes can read it.
func (d *disk) SetFloatEncoding(e chunkenc.Encoding) { d.floatEncoding.Store(uint32(e)) }

func (d *disk) floats() chunkenc.Encoding {
	if chunkenc.Encoding(d.floatEncoding.Load()) == chunkenc.EncXOR2 && d.opts.Newer() {
		return chunkenc.EncXOR2
	}
	return chunkenc.EncXOR
}

// errNewer: a block has chunks that not all nodes of the cluster can read yet.
var errNewer = errors.New("chunks in a newer encoding")

// readable tells whether all nodes read chunks in this encoding.
func (d *disk) readable(e chunkenc.Encoding) bool {
	return view.Common(e) || d.opts.Newer()
}

// makeCommon writes a block anew, in its place, if it has chunks that not every version of Prometheus and Thanos reads.
func makeCommon(ctx context.Context, dir string) error {
	common := true
	err := withBlock(dir, func(b *tsdb.Block) error {
		return eachSeries(b, func(x blockSeries) error {
			for _, m := range x.chunks {
				c, err := x.open(m)
				if err != nil {
					return err
				}
				common = common && view.Common(c.Encoding())
			}
			return ctx.Err()
		})
	})
	if err != nil || common {
		return err
	}
	return Reencode(ctx, dir, false)
}

// Reencode writes the samples of a block anew, in its place, each in the oldest encoding that can hold it. Start timestamps stay or not.
func Reencode(ctx context.Context, dir string, starts bool) error {
	made := dir + "-older"
	err := withBlock(dir, func(b *tsdb.Block) (err error) {
		q, err := tsdb.NewBlockQuerier(b, math.MinInt64, math.MaxInt64)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, q.Close()) }()
		all := labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")
		m := b.Meta()
		m.Stats = tsdb.BlockStats{}
		_, err = blocks.Write(ctx, made, m, func() storage.SeriesSet {
			set := q.Select(ctx, true, nil, all)
			if starts {
				return set
			}
			return view.WithoutStarts(set)
		})
		return err
	})
	if err != nil {
		return err
	}
	return errors.Join(os.RemoveAll(dir), os.Rename(made, dir), durable.SyncTree(dir))
}
