// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/internal/query/samplecount"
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

// samplesIn takes the count from meta.json if it can, and otherwise downloads the block.
func (r *restorer) samplesIn(ctx context.Context, p blockRange) (_ uint64, err error) {
	m := r.metas[p.block.ULID]
	if !p.longTerm {
		if m, err = bucket.ReadMeta(ctx, r.repo.objects, p.block.ULID); err != nil {
			return 0, err
		}
	}
	if m != nil && p.whole() {
		return m.Stats.NumSamples, nil
	}
	return r.decode(ctx, p)
}

// decode stages a block range temporarily, and returns its number of samples.
func (r *restorer) decode(ctx context.Context, p blockRange) (uint64, error) {
	work, err := os.MkdirTemp(r.TempDir, "deucalion-verify-")
	if err != nil {
		return 0, err
	}
	n, err := r.stage(ctx, p, p.stagedDir(work))
	return n, errors.Join(err, os.RemoveAll(work))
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
