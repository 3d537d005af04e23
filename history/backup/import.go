// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/fileutil"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// importLimit is how much is staged on the local disk and imported at once.
var importLimit = BatchSize{Count: imports.MaxBlocks, Bytes: imports.BatchBytes}

// The shares of a batch that count as done after its download and after its import. The rest is for
// the comparison.
const (
	shareFetched  = 0.2
	shareImported = 0.7
)

// meter reports bytes both to a step and to the optional callback of the exported API.
type meter struct {
	step     *progress.Step
	callback client.Progress
}

func beginMeter(ctx context.Context, name string, total int64, begin func(int64) client.Progress) meter {
	m := meter{progress.Begin(ctx, name, total, progress.Bytes), func(int64) {}}
	if begin != nil {
		m.callback = begin(total)
	}
	return m
}

func (m meter) add(n int64) {
	m.step.Add(n)
	m.callback(n)
}

func (m meter) skip(n int64) {
	m.step.Skip(n)
	m.callback(n)
}

func bytesOf(parts []blockRange) (n int64) {
	for _, p := range parts {
		n += p.block.Bytes
	}
	return n
}

// splitRanges divides block ranges, which must be sorted by time, into the batches to import.
// Overlapping ranges stay together and count as one block, because they are merged first.
func splitRanges(parts []blockRange) (batches [][]blockRange) {
	groups := Overlapping(parts, blockRange.bounds)
	sizeOf := func(group []blockRange) BatchSize { return BatchSize{Count: 1, Bytes: bytesOf(group)} }
	for _, some := range SplitBatches(groups, importLimit, sizeOf) {
		batches = append(batches, slices.Concat(some...))
	}
	return batches
}

// importAll imports the block ranges that the target lacks, oldest first.
func (r *restorer) importAll(ctx context.Context, parts []blockRange) error {
	m := beginMeter(ctx, "Restoring blocks", bytesOf(parts), r.opts.Progress)
	defer m.step.End()
	batches := splitRanges(parts)
	for i, some := range batches {
		isLast := i == len(batches)-1
		units := r.withoutRestored(ctx, r.resumer.unitsOf(some), isLast, m)
		if len(units) == 0 {
			continue
		}
		if err := r.importBatch(ctx, units, isLast, m); err != nil {
			return err
		}
	}
	return nil
}

// withoutRestored removes the units that the target already has.
func (r *restorer) withoutRestored(ctx context.Context, units []restoreUnit, isLast bool, m meter) []restoreUnit {
	candidates := units
	if isLast && r.excluded.countsOverSize() { // Only an import tells what the size limit will drop.
		candidates = units[:len(units)-1]
	}
	restored, err := r.resumer.findRestored(ctx, candidates)
	if err != nil && ctx.Err() == nil {
		r.opts.Logger.Warn("Cannot tell which blocks the target cluster already has; importing the whole batch", "err", err)
	}
	return slices.DeleteFunc(units, func(u restoreUnit) bool {
		proofs, ok := restored[u.key]
		if ok {
			r.report.result.Identical += countUnserved(u.parts)
			r.excluded.addRestored(proofs)
			m.skip(bytesOf(u.parts))
		}
		if ok && r.resumer.hasUncountedDeletes(u) {
			r.report.addUncounted(bucket.Block{ULID: u.parts[0].block.ULID, MinTime: u.mint, MaxTime: u.maxt + 1}, causeResumed)
		}
		return ok
	})
}

// importBatch downloads and imports the units, and compares the result with the source.
func (r *restorer) importBatch(ctx context.Context, units []restoreUnit, isLast bool, m meter) (err error) {
	work, err := fileutil.NewWorkDir(r.opts.TempDir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, work.Remove()) }()
	var total, fetched, shown int64
	for _, u := range units {
		total += bytesOf(u.parts)
	}
	advanceTo := func(share float64) {
		progress.Tick(ctx)
		n := min(int64(share*float64(total)), total)
		if n > shown {
			m.add(n - shown)
			shown = n
		}
	}
	var staged []*stagedBlock
	var complete []restoreUnit
	for _, u := range units {
		some, isComplete, err := r.stageUnit(ctx, work.Path, u)
		if err != nil {
			return err
		}
		fetched += bytesOf(u.parts)
		advanceTo(shareFetched * float64(fetched) / float64(max(total, 1)))
		staged = append(staged, some...)
		if isComplete {
			complete = append(complete, u)
		}
	}
	cutoff := r.target.cutoff()
	if err := r.excluded.countExpired(ctx, staged, cutoff); err != nil {
		return fmt.Errorf("count expired samples: %w", err)
	}
	missing := r.served.withoutServed(ctx, slices.Clone(staged))
	if len(missing) > 0 {
		if err := r.send(ctx, missing, cutoff, isLast, advanceTo); err != nil {
			return err
		}
	}
	m.add(total - shown)
	r.resumer.record(complete, staged)
	return nil
}

// stageUnit downloads and merges a unit. isComplete is false if a corrupt block or an invalid
// histogram is left out.
//
// After any other failure the whole unit is left out, because the samples of its other blocks would
// take precedence over those that a later run adds.
func (r *restorer) stageUnit(ctx context.Context, work string, u restoreUnit) (merged []*stagedBlock, isComplete bool, err error) {
	var corrupt []error
	var invalid []Gap
	var deleted uint64
	done, err := r.units.run(ctx, u.mint, u.maxt, func() (err error) {
		var staged []blockRange
		corrupt, invalid, deleted = nil, nil, 0
		for _, p := range u.parts {
			if err := os.RemoveAll(p.stagedDir(work)); err != nil {
				return err
			}
			result, err := r.stager.stage(ctx, p, p.stagedDir(work))
			if err != nil {
				err = fmt.Errorf("block %s (%s to %s): %w", p.block.ULID, timeutil.FormatMillis(p.block.MinTime), timeutil.FormatMillis(p.block.MaxTime), err)
				if !errors.Is(err, bucket.ErrCorrupt) {
					return err
				}
				corrupt = append(corrupt, err)
				continue
			}
			deleted += result.deleted
			if result.invalid.Count > 0 {
				invalid = append(invalid, Gap{p.mint, p.maxt + 1, []ulid.ULID{p.block.ULID}, result.invalid.String()})
			}
			p.digest = result.digest
			if p.digest.Samples > 0 { // The server rejects empty blocks.
				staged = append(staged, p)
			}
		}
		if merged, err = r.stager.merge(ctx, work, staged); err != nil {
			return fmt.Errorf("merge overlapping blocks: %w", err)
		}
		return nil
	})
	if !done {
		return nil, false, err
	}
	r.report.skipped = append(r.report.skipped, corrupt...)
	r.report.result.Gaps = append(r.report.result.Gaps, invalid...)
	r.report.result.Deleted += int64(deleted)
	return merged, len(corrupt)+len(invalid) == 0, nil
}

// send imports staged blocks, and compares them with the target. The samples before cutoff are
// already counted as expired.
func (r *restorer) send(ctx context.Context, staged []*stagedBlock, cutoff int64, isLast bool, advanceTo func(float64)) error {
	node, newest := r.target.node, staged[len(staged)-1].maxt
	options := client.ImportOptions{Dedup: imports.DedupNever, Waivers: r.opts.Waivers, Batch: &imports.Batch{Verified: true}}
	var report *imports.Report
	var conflict string
	done, err := r.units.run(ctx, staged[0].mint, newest, func() error {
		return node.Do(ctx, func() (err error) {
			report, err = client.Import(ctx, node.api, dirsOf(staged), options, func(int64) {})
			conflict = conflictIn(err)
			if conflict != "" { // A retry would be refused too.
				return nil
			}
			return err
		})
	})
	if !done {
		return err
	}
	if conflict != "" {
		r.report.addConflict(staged, "not imported, because "+conflict)
		return nil
	}
	advanceTo(shareImported)
	for _, warning := range report.Warnings {
		r.opts.Logger.Warn("Import returned a warning", "warning", warning)
	}
	r.opts.Logger.Info("Imported blocks", "blocks", len(staged), "samples", report.Samples, "already_present", report.Duplicates)
	compared := 0
	for some := range slices.Chunk(staged, maxComparedBlocks) {
		mint, maxt := some[0].mint, some[len(some)-1].maxt
		newerFollow := !isLast || maxt < newest
		done, err = r.units.run(ctx, mint, maxt, func() error { return r.target.confirm(ctx, some, newerFollow) })
		if err != nil {
			return err
		}
		if done {
			r.units.finishUnit()
		}
		compared += len(some)
		advanceTo(shareImported + (1-shareImported)*float64(compared)/float64(len(staged)))
	}
	return r.excluded.countOverSize(ctx, staged, cutoff, report.ExpectedCutoff)
}

// conflictIn returns the server's description of an imports.ErrOtherHistory, or "" for any other error.
func conflictIn(err error) string {
	status, ok := errors.AsType[*client.StatusError](err)
	if !ok {
		return ""
	}
	i := strings.Index(status.Message, imports.ErrOtherHistory.Error())
	if i < 0 {
		return ""
	}
	return status.Message[i:]
}
