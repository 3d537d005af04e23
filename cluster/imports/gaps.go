// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage"
)

// Choice is what a node's own settings say about the default retention.
type Choice struct {
	Chosen bool // See Limits.Chosen.
	// Pending reports that the node awaits its first configuration, and that no flag sets a retention.
	Pending bool
}

// Limits returns the limits that are in effect, or that the first configuration brings by default.
func (m *Importer) Limits(choice Choice) Limits {
	settings, policy := m.fsm.Settings(), m.fsm.RetentionState().Hiding()
	age, size := m.cluster.Settings.RetentionLimits()
	size = cmp.Or(m.fsm.Storage().RetentionSize(), size) // A small disk lowers the limit.
	if choice.Pending && !m.fsm.RetentionState().Times.Known() {
		age = DefaultRetention
	}
	return Limits{
		Local: age, InBucket: policy.Extend(settings.BucketRetention), Policy: policy,
		SizeBytes: size, Cutoff: m.fsm.Cutoff(), Bucket: settings.Bucket || m.uploadOld != nil, Chosen: choice.Chosen,
	}
}

// checkLimits refuses the losses that are known before the blocks are verified.
func (j *preparation) checkLimits(ctx context.Context, staged []stagedBlock) error {
	if j.opts.Waivers == nil || j.isVerified() {
		return nil
	}
	var all []Meta
	for _, b := range staged {
		all = append(all, b.Meta)
	}
	now := time.Now()
	losses, err := j.earlyLosses(ctx, all, now)
	// The warnings about the blocks describe the accepted losses.
	_, refused := j.waivers.Judge(losses...)
	if err := errors.Join(err, refused); err != nil {
		return fmt.Errorf("%w: %w", ErrRejected, err)
	}
	return j.limits.CheckCutoff(all, now)
}

func (j *preparation) earlyLosses(ctx context.Context, all []Meta, now time.Time) ([]*Loss, error) {
	if j.opts.Batch == nil {
		return j.limits.Losses(ctx, all, now)
	}
	// Only the caller knows all blocks of a larger import, whose newest ones may be in another batch.
	loss, err := j.limits.lossByDefault(ctx, rawBlocks(all), now, toleratedPause)
	return []*Loss{loss}, err
}

// checkPrepared refuses the losses that the prepared blocks show, or adds them to the warnings.
func (j *preparation) checkPrepared() error {
	conflicts := j.reportConflicts()
	accepted, refused := j.waivers.Judge(j.lossOfInvalid(), j.lossByEviction())
	if err := errors.Join(conflicts, refused); err != nil {
		return fmt.Errorf("%w: %w", ErrRejected, err)
	}
	j.report.Warnings = append(j.report.Warnings, accepted...)
	return nil
}

func (j *preparation) lossOfInvalid() *Loss {
	if j.report.Invalid == 0 {
		return nil
	}
	all := storage.InvalidHistograms{Count: j.report.Invalid, First: j.firstInvalid}
	return &Loss{Waiver: WaiverGaps, Cause: errors.New(all.String()), Remedy: "correct the source"}
}

// lossByEviction finds the samples, stored or imported, that the size limit drops to make room for the
// prepared blocks. Duplicates count, because they take space until the next compaction.
func (j *preparation) lossByEviction() *Loss {
	if j.opts.Waivers == nil || j.limits.Bucket || j.limits.SizeBytes == 0 {
		return nil
	}
	var added []storage.BlockSize
	for _, b := range j.entry.Blocks {
		added = append(added, storage.BlockSize{MaxTime: b.MaxTime, Bytes: b.Bytes()})
	}
	store := j.fsm.Storage()
	cutoff, exceeded := store.CutoffForSize(j.limits.SizeBytes, added...)
	if !exceeded || cutoff <= j.limits.oldestKept(time.Now()) {
		return nil
	}
	var imported, stored uint64
	oldest := cutoff
	for _, b := range j.report.Blocks {
		imported += shareBefore(cutoff, b.MinTime, b.MaxTime, b.Samples)
		oldest = min(oldest, b.MinTime)
	}
	anyway, isExceeded := store.CutoffForSize(j.limits.SizeBytes)
	if oldest == cutoff && isExceeded && anyway == cutoff {
		return nil
	}
	for _, b := range store.BlockMetas() {
		stored += shareBefore(cutoff, b.MinTime, b.MaxTime, b.Stats.NumSamples)
		oldest = min(oldest, b.MinTime)
	}
	return SizeLimitLoss(fmt.Sprintf("about %d stored and %d imported samples, from %s to %s, because all blocks together exceed %s",
		stored, imported, timeutil.FormatMillis(oldest), timeutil.FormatMillis(cutoff), humanize.IBytes(uint64(j.limits.SizeBytes))))
}

// shareBefore estimates how many of the samples in [minTime, maxTime) are older than cutoff.
func shareBefore(cutoff, minTime, maxTime int64, samples uint64) uint64 {
	share := float64(cutoff-minTime) / float64(maxTime-minTime)
	return uint64(float64(samples) * min(max(share, 0), 1))
}

// checkOrigin refuses a block that is interleaved with existing samples, if an earlier block of the
// same time has other external labels. Stored series lack those labels, so the samples of two
// unrelated servers would be mixed, or be left out as those of a second replica.
func (j *preparation) checkOrigin(b seenBlock) error {
	i := slices.IndexFunc(j.seen, func(x seenBlock) bool {
		return x.origin != b.origin && x.minTime < b.maxTime && b.minTime < x.maxTime
	})
	if i < 0 || j.opts.Waivers == nil || j.opts.Dedup != DedupAuto {
		return nil
	}
	return fmt.Errorf("%w: blocks with the external labels %s and %s have the same series, which the cluster would store as one; "+
		"import only the blocks of one server, or pass --dedup=always for HA replicas, or --dedup=never to mix their samples", ErrRejected, j.seen[i].origin, b.origin)
}

// CheckSizeLimit returns an error if the size limit has dropped or will drop samples of a finished
// import. The checks before the import cannot rule that out, because the cluster keeps growing.
func (r *Report) CheckSizeLimit() error {
	isDropped := func(b Block) bool { return b.MinTime < r.ExpectedCutoff }
	affected := r.Expired > 0 || slices.ContainsFunc(r.Blocks, isDropped)
	if r.ExpectedCutoff == 0 || !affected {
		return nil
	}
	return fmt.Errorf("the import is incomplete, so keep the old files: the size limit drops the samples before %s; "+
		"raise --storage.tsdb.retention.size and import again", timeutil.FormatMillis(r.ExpectedCutoff))
}
