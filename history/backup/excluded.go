// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/store"
	"github.com/deucaliondb/deucalion/internal/fileutil"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blockfile"
)

// exclusionCounter counts the samples that a restore leaves out on purpose: because of
// Restore.Until, the target's retention, or a delete after the backup.
type exclusionCounter struct {
	opts   *Restore
	source *restoreSource
	target *restoreTarget
	stager *stager
	report *restoreReport

	imported []importedBlock   // See countOverSize.
	restored []fsm.DigestRange // See addRestored.
}

// countAfterUntil adds the samples of the ranges that are later than Until to the result.
func (c *exclusionCounter) countAfterUntil(ctx context.Context, all []blockRange) {
	step := progress.Begin(ctx, "Counting the samples after --until", int64(len(all)), "blocks")
	defer step.End()
	for _, p := range all {
		step.Add(1)
		if p.maxt > c.opts.until() {
			c.report.result.AfterUntil += c.countSkipped(ctx, p.clip(c.opts.until()+1, p.maxt))
		}
	}
}

// countSkipped returns the number of samples in a range that is not restored. A failure must not
// stop the restore, because the range may have been excluded to avoid a corrupt block.
func (c *exclusionCounter) countSkipped(ctx context.Context, p blockRange) int64 {
	n, err := c.stager.samplesIn(ctx, p)
	if err != nil {
		c.report.addUncounted(bucket.Block{ULID: p.block.ULID, MinTime: p.mint, MaxTime: p.maxt + 1}, err.Error())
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

// countsOverSize reports whether the target's size limit can drop restored samples.
func (c *exclusionCounter) countsOverSize() bool {
	return c.target.sizeLimit && !c.target.hasBucket()
}

// addRestored records samples that the target already had, because later imports may displace them.
func (c *exclusionCounter) addRestored(proofs []proof) {
	for _, p := range proofs {
		c.restored = append(c.restored, p.DigestRange)
	}
}

// countOverSize updates Result.OverSize after the import of a batch, which may also displace earlier
// batches. The samples before the time from are already counted as expired.
func (c *exclusionCounter) countOverSize(ctx context.Context, batch []*stagedBlock, from, expectedCutoff int64) error {
	if !c.countsOverSize() {
		return nil
	}
	cutoff := max(expectedCutoff, c.target.state.Retention.Cutoff, c.report.result.OverSizeBefore.UnixMilli())
	for _, b := range batch {
		mint := max(b.mint, from)
		all, err := blockfile.CountSamples(ctx, b.dir, mint, b.maxt)
		var dropped blockfile.SampleStats
		if err == nil && mint < cutoff {
			dropped, err = blockfile.CountSamples(ctx, b.dir, mint, cutoff-1)
		}
		if err != nil {
			return fmt.Errorf("count the samples that exceed the size limit: %w", err)
		}
		c.imported = append(c.imported, importedBlock{b.maxt, all.Samples, dropped.Samples})
	}
	var total uint64
	for _, b := range c.imported {
		if b.maxt < cutoff {
			total += b.samples
		} else {
			total += b.dropped
		}
	}
	for _, d := range c.restored {
		if d.Mint < cutoff {
			share := min(1, float64(cutoff-d.Mint)/float64(d.Maxt+1-d.Mint))
			total += uint64(math.Ceil(share * float64(d.Samples)))
		}
	}
	if total > 0 {
		c.report.result.OverSize, c.report.result.OverSizeBefore = int64(total), time.UnixMilli(cutoff)
	}
	return nil
}

// countExpired adds the samples of the blocks that the target does not retain to the result.
func (c *exclusionCounter) countExpired(ctx context.Context, staged []*stagedBlock, cutoff int64) (err error) {
	policy := c.target.policy()
	count := func(q storage.Querier) error {
		set := q.Select(ctx, false, nil, everySeries)
		for set.Next() {
			progress.Tick(ctx)
			retainedFrom := max(cutoff, policy.Cutoff(set.At().Labels()))
			it := set.At().Iterator(nil)
			for it.Next() != chunkenc.ValNone && it.AtT() < retainedFrom {
				if it.AtT() < cutoff {
					c.report.result.Expired++
				} else {
					c.report.result.ExpiredByPolicy++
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
func (c *exclusionCounter) recordExclusions(oldest int64) {
	if cutoff := c.target.cutoff(); cutoff > oldest {
		c.report.result.ExpiredBefore = time.UnixMilli(cutoff)
	}
	if p := c.target.policy(); p.HighestCutoff() > oldest {
		c.report.result.Policy = p
	}
}

// skipsExpired reports whether whole blocks, present or not, are outside the target's retention.
func (c *exclusionCounter) skipsExpired() bool {
	return c.report.plan.Expired > 0 || slices.ContainsFunc(c.report.result.Uncounted, func(g Gap) bool { return g.Cause == causeAged })
}

// recordDeleted adds the number of samples of long-term storage that the later deletes leave out to
// the result. Those of the backup are counted when its blocks are staged.
func (c *exclusionCounter) recordDeleted(ctx context.Context) {
	if c.opts.IgnoreLaterDeletes || c.report.plan.LaterDeletes == 0 {
		return
	}
	// A failure must not stop the restore, because a delete also writes off an unreadable block.
	if err := c.countDeleted(ctx); err != nil {
		c.opts.Logger.Warn("Cannot count all samples that were deleted after the backup", "err", err)
		for _, x := range c.source.catalog().Blocks {
			if len(c.source.later.Hiding(x)) > 0 {
				c.report.addUncounted(x, causeCountFailed)
			}
		}
	}
}

// countDeleted queries long-term storage with and without the later deletes. This reads only the
// series that they select, whereas a download would fetch every block in their time range.
func (c *exclusionCounter) countDeleted(ctx context.Context) (err error) {
	work, err := fileutil.NewWorkDir(c.opts.TempDir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, work.Remove()) }()
	store, err := store.Open(store.Options{
		Bucket: c.source.longTerm.from, Dir: work.Path, Bytes: cacheBytes, Logger: c.opts.Logger, Registerer: prometheus.NewRegistry(),
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	var all, foreign []bucket.Block
	var affected bucket.Ranges
	for _, x := range c.source.catalog().Blocks {
		if x.Sizes, err = c.source.meta(x.ULID).Sizes(ctx, c.source.longTerm.from); err != nil {
			return err
		}
		all = append(all, x)
		if !x.Mirrored() && hasBlock(c.source.references, x.ULID) {
			foreign = append(foreign, x)
		}
		if len(c.source.later.Hiding(x)) > 0 {
			affected = affected.Add(bucket.Range{From: x.MinTime, To: x.MaxTime})
		}
	}
	// In this range, the cluster's own samples are counted in the blocks of the backup.
	var held bucket.Range
	b := c.source.backup
	if b != nil {
		held = bucket.Range{From: math.MinInt64, To: b.Time.UnixMilli()}
	}
	if b != nil && !b.SelfContained {
		held.From = min(c.source.kept, held.To)
	}
	for _, x := range affected.Remove(held) {
		err = errors.Join(err, c.countDeletedIn(ctx, store, all, x))
	}
	for _, x := range affected {
		err = errors.Join(err, c.countDeletedIn(ctx, store, foreign, bucket.Range{From: max(x.From, held.From), To: min(x.To, held.To)}))
	}
	return err
}

func (c *exclusionCounter) countDeletedIn(ctx context.Context, store *store.Store, in []bucket.Block, x bucket.Range) error {
	var selectors [][]*labels.Matcher
	for _, m := range slices.Concat(c.source.later.Masks, c.source.later.InheritedMasks) {
		selectors = append(selectors, m.Selectors...)
	}
	slices.SortFunc(in, func(a, b bucket.Block) int { return cmp.Compare(a.MinTime, b.MinTime) })
	before, after := c.source.earlier, c.source.catalog()
	before.Blocks, after.Blocks = in, in
	last := min(x.To-1, c.opts.until())
	// One query per window bounds the memory, and the number of open blocks.
	for mint := max(x.From, c.target.cutoff()); mint <= last; mint += copyWindow {
		maxt := min(mint+copyWindow-1, last)
		served, err := store.Count(ctx, before, mint, maxt, selectors)
		if err != nil {
			return err
		}
		left, err := store.Count(ctx, after, mint, maxt, selectors)
		if err != nil {
			return err
		}
		progress.Tick(ctx)
		c.report.result.Deleted += max(served-left, 0)
	}
	return nil
}
