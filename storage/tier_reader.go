// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"errors"

	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tombstones"
)

// tierReader holds the open readers of a tier.
type tierReader struct {
	index      tsdb.IndexReader
	chunks     tsdb.ChunkReader
	tombstones tombstones.Reader
}

func (t tier) open() (tierReader, error) {
	ir, err := t.r.Index()
	if err != nil {
		return tierReader{}, err
	}
	cr, err := t.r.Chunks()
	if err != nil {
		return tierReader{}, errors.Join(err, ir.Close())
	}
	st, err := t.r.Tombstones()
	if err != nil {
		return tierReader{}, errors.Join(err, ir.Close(), cr.Close())
	}
	return tierReader{ir, cr, st}, nil
}

func (o tierReader) Close() error {
	return errors.Join(o.index.Close(), o.chunks.Close(), o.tombstones.Close())
}

func (o tierReader) iterator(m chunks.Meta) (chunkenc.Iterator, error) {
	c, iterable, err := o.chunks.ChunkOrIterable(m)
	if err != nil {
		return nil, err
	}
	if iterable == nil {
		iterable = c
	}
	return iterable.Iterator(nil), nil
}
