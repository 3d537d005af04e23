// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blockdedup"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// source provides the blocks of an import. Its stage function writes them to the subdirectories 0
// to n-1 of dir.
type source struct {
	stage   func(ctx context.Context, dir string) (n int, err error)
	trusted bool // See storage.PrepareImport.
}

// prepareBlocks validates and prepares the blocks from a source, and stores nothing yet. It adds the
// blocks that extend past the retention cutoff to x.Blocks. If the node has a bucket, the blocks with
// samples older than before stay in the upload directory, which the caller removes.
func (m *Importer) prepareBlocks(ctx context.Context, x *entry.Import, from source, o Options, before int64) (*preparation, error) {
	uploadDir := m.path(x.ID) + uploadSuffix
	n, err := from.stage(ctx, uploadDir)
	if err == nil && o.Dedup != DedupNever {
		err = m.acquireTurn(ctx, x.ID)
	}
	if err != nil {
		return nil, err
	}
	if err := os.Mkdir(m.path(x.ID), 0o755); err != nil {
		return nil, err
	}
	job, staged := m.newPreparation(x, from, o, before), m.stagedBlocks(uploadDir, n)
	if err := job.checkLimits(ctx, staged); err != nil {
		return nil, err
	}
	step := progress.Begin(ctx, "Verifying the blocks", int64(n), "blocks")
	defer step.End()
	for _, b := range staged {
		if err := job.add(ctx, b); err != nil {
			return nil, m.explainDiskFull(err, "a working copy of block "+b.ULID)
		}
		step.Add(1)
	}
	step.End()
	r := job.report
	if len(x.Blocks) > 0 {
		if err := job.combineBlocks(ctx); err != nil {
			return nil, m.explainDiskFull(err, "a working copy of several blocks")
		}
	}
	if err := job.checkPrepared(); err != nil {
		return nil, err
	}
	if len(r.Blocks) == 0 && o.Batch == nil {
		return nil, fmt.Errorf("%w: %s", ErrRejected, strings.Join(r.Warnings, "; "))
	}
	job.reportDedup()
	job.reportPolicy()
	if len(x.Blocks) == 0 {
		return job, os.RemoveAll(m.path(x.ID))
	}
	return job, m.finish(*x)
}

// stagedBlock is a block as the source provided it.
type stagedBlock struct {
	Meta
	replica string // The replica labels in its Thanos metadata, if it has any.
	origin  string // Its other labels.
}

// stagedBlocks returns the n blocks in dir. The blocks of each HA replica stay together, so that
// the same replica takes precedence at all times.
func (m *Importer) stagedBlocks(dir string, n int) []stagedBlock {
	names := slices.Concat(blockdedup.CommonLabels, m.fsm.Settings().ReplicaLabelNames())
	all := make([]stagedBlock, n)
	for i := range all {
		b := &all[i]
		b.Meta = ReadMeta(filepath.Join(dir, strconv.Itoa(i)))
		if ls := labels.FromMap(b.Thanos.Labels).MatchLabels(true, names...); !ls.IsEmpty() {
			b.replica = ls.String()
		}
		b.origin = labels.FromMap(b.Thanos.Labels).MatchLabels(false, names...).String()
	}
	slices.SortStableFunc(all, func(a, b stagedBlock) int { return strings.Compare(a.replica, b.replica) })
	return all
}

// preparation is the state of prepareBlocks.
type preparation struct {
	*Importer
	entry              *entry.Import
	from               source
	opts               Options
	uploadDir          string
	before             int64
	began              time.Time
	safeUntil, maxTime time.Time // See peers.Clock.Newest.
	limits             Limits
	waivers            Waivers // All of them if opts has none.
	// compareWith has the samples with which the blocks can conflict. It is nil if the caller compares them.
	compareWith promstorage.Queryable

	firstConflict string // Its series and time.
	firstInvalid  string // Its series, time and defect.
	report        *Report
	blockWarnings map[string]*blockWarning // By their text.
	installs      []installedBlock
	old           []blocks.Files // The blocks for the bucket, in uploadDir and in order of precedence.
	dedupState
}

func (m *Importer) newPreparation(x *entry.Import, from source, o Options, before int64) *preparation {
	j := &preparation{Importer: m, entry: x, from: from, opts: o, before: before, uploadDir: m.path(x.ID) + uploadSuffix, report: &Report{}}
	j.safeUntil, j.maxTime = m.cluster.Clock.Newest()
	j.began = time.Now()
	j.limits = m.Limits(o.Choice)
	j.waivers = *cmp.Or(o.Waivers, &Waivers{AcceptGaps: true, AcceptDefaultRetention: true, AcceptSizeLimit: true})
	j.blockWarnings = map[string]*blockWarning{}
	batch := cmp.Or(o.Batch, &Batch{})
	if batch.SecondReplica {
		j.reason = "like the earlier blocks of the import"
	}
	switch {
	case batch.Verified && j.waivers.AcceptGaps:
	case !from.trusted:
		j.compareWith = m.preceding
	case o.Dedup != DedupNever && m.uploadOld != nil:
		// A migration refuses nothing, so it compares only to agree with the bucket, and must not depend
		// on other programs' blocks there. Island merges and rule backfills bring only missing samples.
		j.compareWith = m.stored
	}
	return j
}

// isVerified reports whether the import is a batch with Batch.Verified.
func (j *preparation) isVerified() bool { return j.opts.Batch != nil && j.opts.Batch.Verified }

func (j *preparation) skip(block, reason string) {
	j.warnOfBlock(block, " is skipped: "+reason)
	j.logger.Warn("Skipping a block of an import", "id", j.entry.ID, "block", block, "reason", reason)
}

// blockWarning is a warning that applies to one or more blocks.
type blockWarning struct {
	position int // In Report.Warnings.
	first    string
	others   int
}

// warnOfBlock adds a warning in which text follows the name of a block. All blocks with the same text
// share one warning, because a year has hundreds of blocks.
func (j *preparation) warnOfBlock(block, text string) {
	w, ok := j.blockWarnings[text]
	if !ok {
		j.blockWarnings[text] = &blockWarning{position: len(j.report.Warnings), first: block}
		j.report.Warnings = append(j.report.Warnings, "block "+block+text)
		return
	}
	w.others++
	j.report.Warnings[w.position] = fmt.Sprintf("block %s (and %d more)%s", w.first, w.others, text)
}

// add prepares one block and adds it to the import.
func (j *preparation) add(ctx context.Context, b stagedBlock) error {
	if b.isDownsampled() {
		j.skip(b.ULID, "it was downsampled by Thanos; import the raw blocks instead")
		return nil
	}
	parent, r := j.path(j.entry.ID), j.report
	whole, err := j.prepareValid(ctx, b, parent)
	if errors.Is(err, storage.ErrNoSamples) {
		j.skip(b.ULID, "all of its samples are deleted")
		return nil
	}
	if errors.Is(err, storage.ErrImport) {
		return fmt.Errorf("%w: %w", ErrRejected, err)
	}
	if err != nil {
		return err
	}
	// Only one block at a time is on the disk twice.
	if err := os.RemoveAll(b.Dir); err != nil {
		return err
	}
	if whole.MaxTime-1 > j.safeUntil.UnixMilli() {
		return fmt.Errorf("%w, and block %s is in the future according to one of the clocks: retry later or on another node",
			cluster.ErrClockOff, whole.ULID)
	}
	cutoff := j.fsm.Cutoff()
	if err := j.checkBucket(b.ULID, whole.MinTime, cutoff); err != nil {
		return fmt.Errorf("%w: %w", ErrRejected, err)
	}
	beyondRetention, canUpload := whole.MaxTime <= cutoff, j.uploadOld != nil
	if beyondRetention && !canUpload {
		j.skip(b.ULID, fmt.Sprintf("it ends before the retention cutoff at %s; %s", timeutil.FormatMillis(cutoff), raiseRetention))
		r.Expired += whole.Samples
		return os.RemoveAll(whole.Dir(parent))
	}
	if err := j.checkSameServer(ctx, whole); err != nil {
		return err
	}
	p, err := j.deduplicate(ctx, b, whole)
	if err == nil && p.Samples > 0 {
		p, err = j.resolveConflicts(ctx, p)
	}
	if err != nil {
		return fmt.Errorf("compare block %s with the stored samples: %w", b.ULID, err)
	}
	if p.Samples > 0 {
		if err := j.countExpiredByPolicy(ctx, p); err != nil {
			return fmt.Errorf("count the expired samples of block %s: %w", b.ULID, err)
		}
		if err := j.place(ctx, b.ULID, p); err != nil {
			return err
		}
	}
	j.reportBucketRetention(b.ULID, whole.MinTime)
	r.Samples += whole.Samples
	r.Blocks = append(r.Blocks, Block{p.ULID.String(), whole.MinTime, whole.MaxTime, whole.Series, whole.Samples})
	if ls := b.labels(j.fsm.Settings().ExternalLabels); !ls.IsEmpty() {
		j.warnOfBlock(b.ULID, fmt.Sprintf(": the Thanos external labels %s are not added to its series", ls))
		j.logger.Warn("Thanos external labels are not added to the series of an imported block",
			"id", j.entry.ID, "block", b.ULID, "labels", ls)
	}
	return nil
}

// prepareValid prepares a staged block in the directory dst. It leaves out and counts the histograms
// that a write would reject. See lossOfInvalid.
func (j *preparation) prepareValid(ctx context.Context, b stagedBlock, dst string) (storage.Prepared, error) {
	p, err := j.prepare(ctx, b.Dir, dst, j.maxTime, j.from.trusted)
	if !errors.Is(err, storage.ErrInvalidHistogram) {
		return p, err
	}
	dropped, err := dropInvalidHistograms(ctx, b.Dir)
	if err != nil {
		return p, err
	}
	j.report.Invalid += dropped.Count
	j.firstInvalid = cmp.Or(j.firstInvalid, dropped.First)
	j.logger.Warn("Leaving out the invalid histograms of an imported block",
		"id", j.entry.ID, "block", b.ULID, "samples", dropped.Count, "first", dropped.First)
	return j.prepare(ctx, b.Dir, dst, j.maxTime, j.from.trusted)
}

// dropInvalidHistograms converts panics to errors, like prepare.
func dropInvalidHistograms(ctx context.Context, dir string) (_ storage.InvalidHistograms, err error) {
	defer func() {
		r := recover()
		if r != nil {
			err = fmt.Errorf("%w: %v", storage.ErrImport, r)
		}
	}()
	return storage.DropInvalidHistograms(ctx, dir)
}

// place queues a prepared block for upload if it has old samples, and adds it to the entry if the
// nodes keep any of its samples.
func (j *preparation) place(ctx context.Context, name string, p storage.Prepared) error {
	cutoff, dir := j.fsm.Cutoff(), p.Dir(j.path(j.entry.ID))
	// Preparing the blocks so far may have taken hours.
	j.before = max(j.before, cutoff+cutoffMargin.Milliseconds())
	needsUpload := j.uploadOld != nil && p.MinTime < j.before
	if needsUpload {
		// The upload needs its own links, because combineBlocks may replace the block.
		if err := j.linkBlock(ctx, dir, p.Dir(j.uploadDir)); err != nil {
			return err
		}
		j.old = append(j.old, p.Files)
		beyondRetention := p.MaxTime <= cutoff
		if beyondRetention {
			return os.RemoveAll(dir)
		}
	}
	j.entry.Blocks = append(j.entry.Blocks, p.Files)
	j.installs = append(j.installs, installedBlock{
		name: name, dir: dir, minTime: p.MinTime, maxTime: p.MaxTime, report: len(j.report.Blocks), cutoff: cutoff,
	})
	return nil
}

// combineBlocks keeps an import of very many blocks from exhausting the file descriptors of all nodes.
func (j *preparation) combineBlocks(ctx context.Context) error {
	parent := j.path(j.entry.ID)
	combined, into, err := j.fsm.Storage().CombineImport(ctx, parent, j.entry.Blocks)
	if err != nil {
		return err
	}
	j.entry.Blocks = combined
	for i := range j.installs {
		j.installs[i].dir = combined[into[i]].Dir(parent)
	}
	return nil
}

// prepare prepares one block. TSDB panics on some corrupt files, so prepare converts panics to
// errors, which lets the caller clean up.
func (m *Importer) prepare(ctx context.Context, src, dst string, maxTime time.Time, trusted bool) (p storage.Prepared, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %v", storage.ErrImport, r)
		}
	}()
	return m.fsm.Storage().PrepareImport(ctx, src, dst, maxTime.UnixMilli(), trusted)
}
