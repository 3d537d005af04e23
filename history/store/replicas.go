// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/storage/blockdedup"
	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// The blocks of HA replicas are deduplicated when they are read, so no sample is lost if a replica
// label turns out to be wrong. All samples without a replica label are returned, and count as the
// first replica. The other replicas follow in the order of their names.

func isReplica(b bucket.Block) bool { return b.Replica != "" }

// withoutReplicas returns c without the blocks of HA replicas.
func withoutReplicas(c bucket.Catalog) bucket.Catalog {
	c.Blocks = slices.DeleteFunc(slices.Clone(c.Blocks), isReplica)
	return c
}

// replicaRange returns the part of a closed range to which the blocks of replicas can contribute.
// If there is none, from is greater than to.
func replicaRange(blocks []bucket.Block, mint, maxt int64) (from, to int64) {
	from, to = math.MaxInt64, math.MinInt64
	for _, b := range blocks {
		if end := b.MaxTime + blockdedup.Lookback; isReplica(b) && b.MinTime <= maxt && mint < end {
			from, to = min(from, b.MinTime), max(to, end-1)
		}
	}
	return max(from, mint), min(to, maxt)
}

// needsDedup reports whether a replica competes with another source in the closed range. Local
// storage has no samples before localStart.
func needsDedup(blocks []bucket.Block, mint, maxt, localStart int64) bool {
	if mint, maxt = replicaRange(blocks, mint, maxt); mint > maxt {
		return false
	}
	from, to := blockdedup.Widen(mint, maxt)
	names := map[string]bool{}
	for _, b := range blocks {
		if b.Overlaps(from, to) {
			names[b.Replica] = true
		}
	}
	return len(names) > 1 || to >= localStart
}

// ReplicaQuerier returns an exact querier for the closed range [mint, maxt] of the blocks that HA
// replicas wrote. It deduplicates them, and returns only the samples that fill gaps in stored.
func (s *Store) ReplicaQuerier(c bucket.Catalog, stored storage.Queryable, mint, maxt int64) storage.Querier {
	return newReplicaQuerier(&bucketQuerier{store: s, catalog: c, mint: mint, maxt: maxt, exact: true}, stored)
}

// newReplicaQuerier makes q read the replicas' blocks in its catalog.
func newReplicaQuerier(q *bucketQuerier, stored storage.Queryable) storage.Querier {
	q.blocks = slices.DeleteFunc(slices.Clone(q.catalog.Blocks), func(b bucket.Block) bool { return !isReplica(b) })
	slices.SortFunc(q.blocks, bucket.ComparePrecedence)
	return &replicaQuerier{bucketQuerier: q, stored: stored}
}

// replicaQuerier deduplicates the samples of its blocks. Label and series calls cover all replicas.
type replicaQuerier struct {
	*bucketQuerier
	stored storage.Queryable
	opened []storage.Querier // Queriers of stored. Guarded by querier.mu.
}

// Close implements storage.Querier.
func (q *replicaQuerier) Close() (err error) {
	for _, x := range q.opened {
		err = errors.Join(err, x.Close())
	}
	q.opened = nil
	return errors.Join(err, q.bucketQuerier.Close())
}

// Select implements storage.Querier.
func (q *replicaQuerier) Select(ctx context.Context, sorted bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	mint, maxt := q.mint, q.maxt
	if h != nil {
		if h.Func == "series" {
			return q.bucketQuerier.Select(ctx, sorted, h, ms...)
		}
		mint, maxt = max(mint, h.Start), min(maxt, h.End)
	}
	if mint, maxt = replicaRange(q.blocks, mint, maxt); mint > maxt {
		return storage.EmptySeriesSet()
	}
	from, to := blockdedup.Widen(mint, maxt)
	sources, warnings, err := q.sources(ctx, from, to, q.partial, nil, blockdedup.FamilyMatchers(ms))
	if err != nil {
		return storage.ErrSeriesSet(err)
	}
	byName, opened := map[string][]*querier.Source{}, int64(0)
	for i, s := range sources {
		if name := q.blocks[i].Replica; s != nil {
			byName[name], opened = append(byName[name], s), opened+1
		}
	}
	if opened == 0 {
		return seriesutil.WarnSet(storage.EmptySeriesSet(), warnings)
	}
	stored, err := q.stored.Querier(from, to)
	if err != nil {
		return storage.ErrSeriesSet(err)
	}
	q.mu.Lock()
	q.opened = append(q.opened, stored)
	q.mu.Unlock()
	merge := &blockdedup.Merge{Stored: blockdedup.SelectorOf(stored), MinTime: mint, MaxTime: maxt, Reserve: batchedReserve(ctx)}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		one := &querier.Querier{Sources: byName[name], MinTime: from, MaxTime: to, Exact: true, Note: func(err error) error { return q.fail(ctx, err) }}
		merge.Replicas = append(merge.Replicas, func(ctx context.Context, ms ...*labels.Matcher) storage.SeriesSet {
			return &accountedSet{SeriesSet: one.Select(ctx, true, nil, ms...), ctx: ctx, blocks: int64(len(one.Sources))}
		})
	}
	set := merge.Select(seriesutil.WithoutFlags(ctx, seriesutil.LatestOnly), ms...)
	if q.exact { // The check reads all samples, and PromQL would read them again much later.
		set = querier.NonEmpty(set, 0)
	}
	return seriesutil.WarnSet(set, warnings)
}

// batchedReserve returns a function that reserves memory from the budget of the query in ctx.
func batchedReserve(ctx context.Context) func(bytes int64) error {
	var unreserved atomic.Int64
	return func(bytes int64) error {
		if unreserved.Add(bytes) < reserveBatchBytes {
			return nil
		}
		return readbudget.Reserve(ctx, unreserved.Swap(0))
	}
}
