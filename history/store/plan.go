// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"errors"
	"math"
	"slices"
	"time"

	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// unbounded separates real timestamps from the start time that Prometheus's API uses for a request
// without one.
const unbounded = math.MinInt64 / 2

// queryPlan lists the blocks that a query reads in addition to local storage.
type queryPlan struct {
	catalog    bucket.Catalog
	mint, maxt int64 // the closed range to read from object storage
	// blocks take precedence over local storage, and local storage over imports: the first write
	// wins.
	blocks, imports []bucket.Block
	// disjoint reports that the blocks are only read before Catalog.Kept, where local storage
	// starts.
	disjoint bool
	// dedup reports that the blocks of HA replicas must be deduplicated. They are then not in blocks.
	dedup bool
	// omitted reports that the query needs blocks, but Samples.Disabled keeps it from reading them.
	omitted bool
}

// BucketRange returns the time up to which a query of the closed range [mint, maxt] reads object
// storage. needed is false if the whole range is more recent than MinBlockAge.
func BucketRange(mint, maxt int64) (end int64, needed bool) {
	end = min(maxt, time.Now().Add(-MinBlockAge).UnixMilli())
	return end, mint < end || end == maxt
}

func (s *Samples) plan(mint, maxt int64) (p queryPlan, err error) {
	end, needed := BucketRange(mint, maxt)
	p.mint, p.maxt = mint, end
	if !needed {
		return p, nil
	}
	c, err := s.Catalog()
	if err != nil {
		return p, err
	}
	p.catalog, p.disjoint = c, c.First <= c.Cutoff
	from, to := replicaRange(c.Blocks, p.mint, p.maxt)
	if from <= to {
		p.dedup = needsDedup(c.Blocks, from, to, s.localStart(c))
	}
	mixed := mixedBlocks(c, p.mint, p.maxt)
	for _, b := range c.Blocks {
		if p.dedup && isReplica(b) || !b.Overlaps(p.mint, p.maxt) {
			continue
		}
		local := b.Mirrored() && max(b.MinTime, p.mint) >= c.Kept
		if local && !overridesAny(b, mixed) {
			continue
		}
		p.blocks = append(p.blocks, b)
		p.disjoint = p.disjoint && (b.Mirrored() || b.MaxTime <= c.Kept)
	}
	switch {
	case s.Disabled != "" && (len(p.blocks) > 0 || p.dedup):
		p.blocks, p.dedup = nil, false
		p.omitted = true
	case p.disjoint:
	case slices.ContainsFunc(p.blocks, func(b bucket.Block) bool { return b.Imported && b.MaxTime > c.Cutoff }):
		p.imports = slices.DeleteFunc(slices.Clone(p.blocks), func(b bucket.Block) bool { return !b.Imported })
		p.blocks = slices.DeleteFunc(p.blocks, func(b bucket.Block) bool { return b.Imported })
	}
	return p, nil
}

// mixedBlocks returns the merges of uploads and imports in the closed range that overlap local
// storage. They take precedence over it, so a query must also read the uploads that override them.
func mixedBlocks(c bucket.Catalog, mint, maxt int64) (mixed []bucket.Block) {
	for _, b := range c.Blocks {
		if b.Owner == bucket.Own && !b.Mirror && !b.Imported && b.Overlaps(max(mint, c.Kept), maxt) {
			mixed = append(mixed, b)
		}
	}
	return mixed
}

// overridesAny reports whether b is readable and takes precedence over a block that it overlaps.
func overridesAny(b bucket.Block, others []bucket.Block) bool {
	return b.Readable() && slices.ContainsFunc(others, func(other bucket.Block) bool {
		return b.Overlaps(other.MinTime, other.MaxTime-1) && bucket.ComparePrecedence(b, other) < 0
	})
}

// localStart returns the time before which local storage has no samples.
func (s *Samples) localStart(c bucket.Catalog) int64 {
	if s.Oldest == nil {
		return c.Kept
	}
	return max(c.Kept, s.Oldest())
}

// execute returns a querier for local storage and the blocks of a plan.
func (s *Samples) execute(p queryPlan, q storage.Querier) storage.Querier {
	remote := func(blocks []bucket.Block, maxt int64) *bucketQuerier {
		return &bucketQuerier{
			store: s.Store, catalog: p.catalog, blocks: bucket.ByPrecedence(blocks), mint: p.mint, maxt: maxt, exact: s.Exact,
			partial: s.partial || !s.Exact && p.mint >= s.localStart(p.catalog), partialLabels: !s.Exact && p.mint < unbounded,
		}
	}
	switch kept := p.catalog.Kept; {
	case len(p.blocks) == 0:
	case p.disjoint:
		q = seriesutil.MergeQueriers(concatAt(kept), remote(p.blocks, min(p.maxt, kept-1)), q)
	default:
		q = seriesutil.MergeQueriers(querier.Overlay, remote(p.blocks, p.maxt), q)
	}
	if len(p.imports) > 0 {
		q = seriesutil.MergeQueriers(querier.Overlay, q, remote(p.imports, p.maxt))
	}
	if p.dedup {
		blocks := remote(nil, p.maxt)
		stored := s.only(func(b bucket.Block) bool { return !isReplica(b) })
		stored.partial = blocks.partial
		q = seriesutil.MergeQueriers(querier.Overlay, q, newReplicaQuerier(blocks, stored))
	}
	if p.omitted {
		q = omittingQuerier{Querier: q, reason: errors.New(s.Disabled), exact: s.Exact, beyondLocal: p.mint < s.localStart(p.catalog)}
		q = seriesutil.WarnQuerier(q, []string{s.Disabled})
	}
	return q
}
