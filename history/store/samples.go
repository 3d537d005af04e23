// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/querier"
)

const (
	tidyInterval = 5 * time.Minute
	// MinBlockAge is the minimum age of the samples in object storage. Queries for more recent
	// data, such as most rule evaluations, never read the bucket.
	MinBlockAge = time.Hour
)

// Samples merges local storage with the blocks of the catalog.
type Samples struct {
	storage.SampleAndChunkQueryable // local storage
	// Store is nil if the cluster uses object storage but this node is not configured for it.
	Store *Store
	// Exact has the meaning of querier.Querier.Exact. Exact results go to programs that cannot show a
	// warning, so such a query either returns complete data or fails.
	Exact   bool
	Catalog func() (bucket.Catalog, error)
	// Oldest returns the time of the oldest local sample. If it is nil, only Catalog.Kept decides
	// whether a query lies within the local retention.
	Oldest func() int64
	// Disabled, if it is not empty, is the warning that a query gets instead of the samples in
	// object storage. For callers that cannot see a warning, it is an error.
	Disabled string

	// partial replaces the error for an unreadable block by a warning, whatever the time range.
	partial bool
}

// Owned returns a queryable for the samples that only this cluster can remove: local storage, and
// the intact blocks that it wrote.
func (s *Samples) Owned() storage.Queryable {
	return s.only(func(b bucket.Block) bool { return b.Owner == bucket.Own && b.Readable() })
}

// only returns a copy of s that reads only some blocks.
func (s *Samples) only(keep func(bucket.Block) bool) *Samples {
	part := *s
	part.Catalog = func() (bucket.Catalog, error) {
		c, err := s.Catalog()
		c.Blocks = slices.DeleteFunc(slices.Clone(c.Blocks), func(b bucket.Block) bool { return !keep(b) })
		return c, err
	}
	return &part
}

// Run periodically removes unneeded cache files of the Store until ctx is canceled.
func (s *Samples) Run(ctx context.Context) {
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, tidyInterval) {
		if c, err := s.Catalog(); err == nil {
			s.Store.Tidy(c)
		}
	}
}

// Querier implements storage.Queryable.
func (s *Samples) Querier(mint, maxt int64) (storage.Querier, error) {
	local, err := s.SampleAndChunkQueryable.Querier(mint, maxt)
	if err != nil {
		return nil, err
	}
	// The plan is made after the local querier: if the cutoff moves in between, samples are read
	// twice rather than not at all.
	p, err := s.plan(mint, maxt)
	if err != nil {
		return nil, errors.Join(err, local.Close())
	}
	return s.execute(p, local), nil
}

// ChunkQuerier implements storage.ChunkQueryable.
func (s *Samples) ChunkQuerier(mint, maxt int64) (storage.ChunkQuerier, error) {
	local, err := s.SampleAndChunkQueryable.ChunkQuerier(mint, maxt)
	if err != nil {
		return nil, err
	}
	p, err := s.plan(mint, maxt)
	if err == nil && !p.dedup && !p.omitted && len(p.blocks)+len(p.imports) == 0 {
		return local, nil
	}
	if err = errors.Join(err, local.Close()); err != nil {
		return nil, err
	}
	q, err := s.Querier(mint, maxt)
	if err != nil {
		return nil, err
	}
	return chunkQuerier{q}, nil
}

// chunkQuerier returns the merged samples as chunks.
type chunkQuerier struct{ storage.Querier }

func (q chunkQuerier) Select(ctx context.Context, _ bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.ChunkSeriesSet {
	return querier.ToChunks(ctx, q.Querier.Select(ctx, true, hints, ms...))
}
