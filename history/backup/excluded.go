// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/history/cold"
	"github.com/deucaliondb/deucalion/internal/query/samplecount"
	"github.com/deucaliondb/deucalion/storage/plan"
)

// countAfterUntil adds the samples of the ranges that are later than Until to the result.
func (r *restorer) countAfterUntil(ctx context.Context, all []blockRange) {
	for _, p := range all {
		if p.maxt > r.until() {
			r.result.AfterUntil += r.countSkipped(ctx, p.clip(r.until()+1, p.maxt))
		}
	}
}

// countSkipped returns the number of samples in a range that is not restored. A failure must not
// stop the restore, because the range may have been excluded to avoid a corrupt block.
func (r *restorer) countSkipped(ctx context.Context, p blockRange) int64 {
	n, err := r.samplesIn(ctx, p)
	if err != nil {
		r.addUncounted(catalog.Block{ULID: p.block.ULID, MinTime: p.mint, MaxTime: p.maxt + 1}, err.Error())
		return 0
	}
	return int64(n)
}

// importedBlock records how many samples of a block were imported, and how many of them the size
// limit was then expected to drop.
type importedBlock struct {
	maxt             int64
	samples, dropped uint64
}

// countOverSize updates Result.OverSize after the import of a batch, which may also displace earlier
// batches. The samples before the time from are already counted as expired.
func (r *restorer) countOverSize(ctx context.Context, batch []stagedBlock, from, expectedCutoff int64) error {
	if !r.result.SizeLimit || r.hasBucket() || r.target.Retention == nil {
		return nil
	}
	cutoff := max(expectedCutoff, r.target.Retention.Cutoff, r.result.OverSizeBefore.UnixMilli())
	for _, b := range batch {
		mint := max(b.mint, from)
		all, err := samplecount.Count(ctx, b.dir, mint, b.maxt)
		var dropped samplecount.Stats
		if err == nil && mint < cutoff {
			dropped, err = samplecount.Count(ctx, b.dir, mint, cutoff-1)
		}
		if err != nil {
			return fmt.Errorf("count the samples that exceed the size limit: %w", err)
		}
		r.imported = append(r.imported, importedBlock{b.maxt, all.Samples, dropped.Samples})
	}
	var total uint64
	for _, b := range r.imported {
		if b.maxt < cutoff {
			total += b.samples
		} else {
			total += b.dropped
		}
	}
	if total > 0 {
		r.result.OverSize, r.result.OverSizeBefore = int64(total), time.UnixMilli(cutoff)
	}
	return nil
}

// countExpired adds the samples of the blocks that the target does not retain to the result.
func (r *restorer) countExpired(ctx context.Context, staged []stagedBlock, cutoff int64) (err error) {
	policy := r.targetPolicy()
	count := func(q storage.Querier) error {
		set := q.Select(ctx, false, nil, everySeries)
		for set.Next() {
			retainedFrom := max(cutoff, policy.Cutoff(set.At().Labels()))
			it := set.At().Iterator(nil)
			for it.Next() != chunkenc.ValNone && it.AtT() < retainedFrom {
				if it.AtT() < cutoff {
					r.result.Expired++
				} else {
					r.result.ExpiredByPolicy++
				}
			}
			if it.Err() != nil {
				return it.Err()
			}
		}
		return set.Err()
	}
	for _, b := range staged {
		if err == nil && b.mint < max(cutoff, policy.HighestCutoff()) {
			err = withQuerier(b.dir, b.mint, b.maxt, count)
		}
	}
	return err
}

// recordExclusions adds the retention limits that affect samples from the time oldest on to the
// result.
func (r *restorer) recordExclusions(oldest int64) {
	if cutoff := r.cutoff(); cutoff > oldest {
		r.result.ExpiredBefore = time.UnixMilli(cutoff)
	}
	if p := r.targetPolicy(); p.HighestCutoff() > oldest {
		r.result.Policy = p
	}
	// A forgotten flag is no decision to drop history.
	dropped := r.skipsExpired() || r.result.Expired > 0
	if dropped && r.retentionUnset && r.sourceKeptLonger(oldest) {
		r.result.Gaps = append(r.result.Gaps, Gap{
			MinTime: oldest, MaxTime: r.cutoff(),
			Cause: "the target cluster has the default retention of 15d, but the source kept samples for longer; set --storage.tsdb.retention.time",
		})
	}
}

// skipsExpired reports whether whole blocks, present or not, are outside the target's retention.
func (r *restorer) skipsExpired() bool {
	return r.plan.Expired > 0 || slices.ContainsFunc(r.result.Uncounted, func(g Gap) bool { return g.Cause == causeAged })
}

// sourceKeptLonger reports whether the source, whose first block starts at oldest, had a longer
// retention than the target.
func (r *restorer) sourceKeptLonger(oldest int64) bool {
	b := r.plan.Backup
	switch {
	case b == nil:
		return true
	case b.longestRetention() != 0:
		return b.longestRetention() > r.localRetention
	}
	// The first block starts up to one partition before the cutoff, which itself lags.
	return oldest < b.Time.Add(-r.localRetention).UnixMilli()-2*plan.Partition
}

// recordDeleted adds the number of samples that the later deletes leave out to the result.
func (r *restorer) recordDeleted(ctx context.Context) {
	if r.IgnoreLaterDeletes || r.plan.LaterDeletes == 0 {
		return
	}
	// A failure must not stop the restore, because a delete also writes off an unreadable block.
	if err := r.countDeleted(ctx); err != nil {
		r.Logger.Warn("Cannot count all samples that were deleted after the backup", "err", err)
		for _, x := range r.source.Catalog.Blocks {
			if len(r.later.Hiding(x)) > 0 {
				r.addUncounted(x, causeCountFailed)
			}
		}
	}
}

// countDeleted queries long-term storage with and without the later deletes. This reads only the
// series that they select, whereas a download would fetch every block in their time range.
func (r *restorer) countDeleted(ctx context.Context) (err error) {
	dir, err := os.MkdirTemp(r.TempDir, "deucalion-restore-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	store, err := cold.Open(cold.Options{Bucket: r.from, Dir: dir, Bytes: cacheBytes, Logger: r.Logger, Registerer: prometheus.NewRegistry()})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	var all, foreign []catalog.Block
	var affected catalog.Ranges
	for _, x := range r.source.Catalog.Blocks {
		if x.Sizes, err = r.metas[x.ULID].Sizes(ctx, r.from); err != nil {
			return err
		}
		all = append(all, x)
		if !x.Mirrored() && hasBlock(r.references, x.ULID) {
			foreign = append(foreign, x)
		}
		if len(r.later.Hiding(x)) > 0 {
			affected = affected.Add(catalog.Range{From: x.MinTime, To: x.MaxTime})
		}
	}
	// In this range, the backup itself brings back the cluster's own samples.
	held := catalog.Range{From: r.kept, To: r.plan.Backup.Time.UnixMilli()}
	if r.plan.Backup.SelfContained {
		held.From = math.MinInt64
	}
	held.From = min(held.From, held.To)
	for _, x := range affected.Remove(held) {
		err = errors.Join(err, r.countDeletedIn(ctx, store, all, x))
	}
	for _, x := range affected {
		err = errors.Join(err, r.countDeletedIn(ctx, store, foreign, catalog.Range{From: max(x.From, held.From), To: min(x.To, held.To)}))
	}
	return err
}

func (r *restorer) countDeletedIn(ctx context.Context, store *cold.Store, in []catalog.Block, x catalog.Range) error {
	var selectors [][]*labels.Matcher
	for _, m := range slices.Concat(r.later.Masks, r.later.InheritedMasks) {
		selectors = append(selectors, m.Selectors...)
	}
	slices.SortFunc(in, func(a, b catalog.Block) int { return cmp.Compare(a.MinTime, b.MinTime) })
	before, after := r.earlier, r.source.Catalog
	before.Blocks, after.Blocks = in, in
	last := min(x.To-1, r.until())
	// One query per window bounds the memory, and the number of open blocks.
	for mint := max(x.From, r.cutoff()); mint <= last; mint += copyWindow {
		maxt := min(mint+copyWindow-1, last)
		served, err := store.Count(ctx, before, mint, maxt, selectors)
		if err != nil {
			return err
		}
		left, err := store.Count(ctx, after, mint, maxt, selectors)
		if err != nil {
			return err
		}
		r.result.Deleted += max(served-left, 0)
	}
	return nil
}
