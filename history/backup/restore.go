// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/fileutil"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// Restore loads a new cluster from a backup, and from the blocks that the old cluster uploaded to
// long-term storage. Samples that the new cluster already has are kept, and a repeated restore skips
// the blocks that it has.
type Restore struct {
	From objstore.Bucket
	To   client.Endpoint // Any node. The admin API must be enabled.
	// Name selects the backup. If it is empty, the newest backup of the source cluster is used.
	Name string
	// Labels and ClusterID select the source cluster if From has data of several clusters.
	Labels    labels.Labels
	ClusterID string
	// Until excludes later samples, unless it is zero.
	Until time.Time
	// LongTerm is the long-term storage of the source cluster. If it is nil, the restore tries From,
	// and then the bucket files of the source and the target cluster.
	LongTerm objstore.Bucket
	// IgnoreLaterDeletes also restores the samples that were deleted after the backup.
	IgnoreLaterDeletes bool
	// Waivers are the accepted losses. AcceptGaps lets the restore succeed despite Result.Gaps and
	// Result.Unreadable. It also restores the other samples of a batch that conflicts with the target.
	imports.Waivers
	// SkipRuleGroups leaves out the groups of the rules API.
	SkipRuleGroups bool
	// OnlyRuleGroups restores nothing but those groups.
	OnlyRuleGroups bool
	// SkipConfig leaves out the pushed configuration.
	SkipConfig bool
	// ConfirmReceivers, if set, is called with the Alertmanagers and remote_write endpoints of the pushed
	// configuration before the target cluster gets them. If it returns false, they are left out. An error
	// ends the restore before it has changed anything.
	ConfirmReceivers func(receivers []string) (bool, error)
	// TempDir is where blocks are staged. If it is empty, the system's default is used.
	TempDir string
	// Planned, if set, is called before anything is imported.
	Planned func(Plan)
	// Finished, if set, is called at the end, even after a failure.
	Finished func(Result)
	// Progress, if set, is called with the number of bytes to restore.
	Progress func(total int64) client.Progress
	Logger   *slog.Logger
}

// Plan describes the data that a restore is about to import.
type Plan struct {
	// Config says what has become of the backup's pushed configuration. It is "" if there is none, or
	// with SkipConfig.
	Config string
	Backup *Backup       // Nil if the source cluster has no backup.
	Labels labels.Labels // The external labels of the source cluster.
	// BackupBlocks and BucketBlocks count the blocks from the backup and from long-term storage.
	BackupBlocks, BucketBlocks int
	// Retention is the retention time of the target cluster, or 0 if it has no time limit.
	Retention time.Duration
	// Bucket reports that the target cluster has long-term storage, which Retention then includes.
	Bucket bool
	// Expired counts the blocks that are skipped because they are outside the target's retention.
	Expired int
	// Served counts the blocks that are skipped because the target cluster queries those very blocks
	// in its bucket. They are not included in Expired.
	Served int
	// Deletes counts the recorded deletes that are applied to the blocks from long-term storage.
	Deletes int
	// LaterDeletes counts the deletes after the backup that may affect its samples or long-term
	// storage, whether they are applied or ignored.
	LaterDeletes int
}

// Result describes what a restore has done, and what it has left out.
type Result struct {
	// Identical counts the planned blocks that were not imported, because a comparison showed that
	// the target cluster serves all of their samples.
	Identical int
	// ExpiredBefore is the time before which the target's retention excludes all samples. It is zero
	// if the source has no block that old.
	ExpiredBefore time.Time
	// Policy is the target's retention policy, if it may exclude samples of the source.
	Policy expiry.Policy
	// SizeLimit reports that the target's nodes drop their oldest samples when they exceed a size.
	SizeLimit bool
	// OverSize estimates how many restored samples that limit drops. They are before OverSizeBefore.
	OverSize       int64
	OverSizeBefore time.Time
	// Expired counts the samples that the target's retention excludes, and ExpiredByPolicy the other
	// samples of the downloaded blocks that its policy excludes.
	Expired, ExpiredByPolicy int64
	// AfterUntil counts the samples that Restore.Until excludes.
	AfterUntil int64
	// Deleted counts the samples that the deletes after the backup leave out.
	Deleted int64
	// Uncounted are the blocks with samples that are excluded on purpose, but cannot be counted.
	Uncounted []Gap
	// Holes are the time ranges between the blocks of a source without a backup. They do not fail the
	// restore, because downtime of the source leaves them too.
	Holes []Gap
	// LacksOnlySecrets reports that the restore has failed, but that its samples are complete.
	LacksOnlySecrets bool
	// Gaps are the time ranges that may be incomplete.
	Gaps []Gap
	// Unchecked are the blocks of Gaps. Their successors, if any, are restored.
	Unchecked []Block
	// Unreadable has an error for each corrupt block.
	Unreadable []error
	// RuleGroups counts the groups that the target now has as in the backup, and KeptRuleGroups
	// those of which it has kept its own, different version.
	RuleGroups, KeptRuleGroups int
}

var (
	errAllLater = errors.New("all samples are later than --until")
	errRefused  = errors.New("nothing was restored")
)

// restorer runs the steps of a restore in order. Each of its parts uses only those above it.
type restorer struct {
	opts     *Restore
	report   *restoreReport
	target   *restoreTarget
	source   *restoreSource
	stager   *stager
	served   *servedFilter
	gaps     *gapFinder
	excluded *exclusionCounter
	resumer  *resumer // Nil if a backup is only verified, as is units.
	units    *unitRunner
}

func newRestorer(opts *Restore, repo *Repository) *restorer {
	report := &restoreReport{}
	target := &restoreTarget{report: report, logger: opts.Logger}
	source := &restoreSource{
		opts: opts, repo: repo, target: target, report: report,
		longTerm: location{from: repo.root}, tried: []string{"--from"},
	}
	if opts.LongTerm != nil {
		source.longTerm.from = retryingBucket{opts.LongTerm, opts.Logger}
		source.tried = []string{"--long-term-storage"}
	}
	r := &restorer{opts: opts, report: report, target: target, source: source}
	r.stager = &stager{source: source, tempDir: opts.TempDir, logger: opts.Logger}
	r.served = &servedFilter{source: source, target: target, report: report, logger: opts.Logger}
	r.gaps = &gapFinder{opts: opts, source: source, target: target, served: r.served, report: report}
	r.excluded = &exclusionCounter{opts: opts, source: source, target: target, stager: r.stager, report: report}
	return r
}

// until returns the time of the last sample to restore.
func (r *Restore) until() int64 {
	if r.Until.IsZero() {
		return math.MaxInt64
	}
	return r.Until.UnixMilli()
}

// Run restores the data. It succeeds only if the cluster serves every sample of the source, apart
// from those that the Result excludes.
func (r *Restore) Run(ctx context.Context) error {
	if r.OnlyRuleGroups && (r.SkipRuleGroups || !r.Until.IsZero()) {
		return errors.New("--only-rule-groups cannot be combined with --skip-rule-groups or --until")
	}
	if r.OnlyRuleGroups && r.IgnoreLaterDeletes {
		return errors.New("--only-rule-groups restores no samples, so it cannot be combined with --ignore-later-deletes")
	}
	x := newRestorer(r, NewRepository(r.From, r.TempDir, r.Logger))
	x.target.node = newNode(r.To, r.Logger)
	x.units = &unitRunner{repo: x.source.repo, node: x.target.node, waitsForOutages: true, logger: r.Logger}
	err := x.source.repo.watch(ctx, x.run)
	result := x.report.result
	result.Unreadable, result.SizeLimit = x.report.skipped, x.target.sizeLimit
	if r.Finished != nil {
		r.Finished(result)
	}
	return err
}

func (r *restorer) run(ctx context.Context) (err error) {
	if err := r.target.readState(ctx); err != nil {
		return err
	}
	journal := fileutil.OpenJournal[[]proof](r.opts.TempDir, "restore "+r.target.state.ClusterID, r.opts.Logger)
	defer func() { journal.Close(err == nil && !r.opts.OnlyRuleGroups) }()
	r.resumer = &resumer{source: r.source, target: r.target, journal: journal, tempDir: r.opts.TempDir}
	b, longTerm, err := r.source.choose(ctx)
	r.report.plan.Backup, r.report.plan.Labels = r.source.backup, r.source.labels
	switch {
	case err != nil:
	case !r.opts.OnlyRuleGroups:
		err = r.restoreSamples(ctx, longTerm)
	case b == nil:
		return errors.New("found no backup of the source cluster, and long-term storage holds no rule groups")
	case len(b.RuleGroups) == 0:
		return fmt.Errorf("%s has no rule groups; choose another one with --backup", b)
	case r.opts.Planned != nil:
		r.opts.Planned(r.report.plan)
	}
	// A cluster without its history must still alert. A wrong argument, however, changes nothing.
	wantsRuleGroups := b != nil && !r.opts.SkipRuleGroups
	isRefused := errors.Is(err, errAllLater) || errors.Is(err, errRefused)
	if wantsRuleGroups && ctx.Err() == nil && !isRefused && !r.mayBeWrongSource() {
		err = errors.Join(err, r.target.restoreRuleGroups(ctx, b))
	}
	err = errors.Join(err, r.units.err(), r.report.gapsError(r.opts.AcceptGaps), errors.Join(r.report.unconfirmed...))
	r.report.result.LacksOnlySecrets = err == nil && r.report.secrets != nil
	return errors.Join(err, r.report.secrets)
}

// mayBeWrongSource reports whether samples conflict with the target, and the user has not accepted that.
func (r *restorer) mayBeWrongSource() bool { return r.report.hasConflicts && !r.opts.AcceptGaps }

// restoreSamples restores the samples, exemplars and metadata.
func (r *restorer) restoreSamples(ctx context.Context, longTerm []blockRange) error {
	parts := rangesToRestore(r.source.backup, longTerm, r.opts.Until)
	all := rangesToRestore(r.source.backup, longTerm, time.Time{})
	oldest := int64(math.MaxInt64)
	for _, p := range all {
		oldest = min(oldest, p.mint)
	}
	for _, x := range r.source.references {
		oldest = min(oldest, x.MinTime)
	}
	if len(all) > 0 && oldest > r.opts.until() {
		return errAllLater
	}
	if err := r.source.findLaterDeletes(ctx); err != nil {
		return err
	}
	if b := r.source.backup; b != nil && b.Config != nil && !r.opts.SkipConfig {
		if err := r.target.restoreConfig(ctx, *b.Config, r.opts); err != nil {
			return err
		}
	}
	if err := r.target.readRetention(ctx); err != nil {
		return err
	}
	if err := r.source.findInheritedDeletes(ctx); err != nil {
		return err
	}
	defer r.excluded.recordExclusions(oldest)
	if r.source.backup != nil {
		r.report.result.Gaps = append(r.report.result.Gaps, r.source.backup.RecordedGaps()...)
	}
	r.gaps.findGaps(ctx)
	r.gaps.findHoles(all)
	// This follows the search for gaps, so that a refusal names all needed waivers.
	if err := r.excluded.checkLimits(ctx, parts, oldest); err != nil {
		return err
	}
	parts = r.prepare(ctx, parts)
	if r.excluded.skipsExpired() && r.report.plan.Served == 0 && len(parts) == 0 {
		return fmt.Errorf("all samples are older than the retention of the target cluster, which reaches back to %s; %s",
			timeutil.FormatMillis(r.target.cutoff()), r.report.plan.Remedy())
	}
	if r.opts.Planned != nil {
		r.opts.Planned(r.report.plan)
	}
	r.target.passOnDeletes(ctx, r.source.backup)
	r.excluded.recordDeleted(ctx)
	r.excluded.countAfterUntil(ctx, all)
	if err := r.importAll(ctx, parts); err != nil {
		return err
	}
	overSize := r.excluded.checkOverSize()
	if r.source.backup == nil || r.mayBeWrongSource() {
		return overSize
	}
	return errors.Join(overSize, r.target.writeExemplarsAndMetadata(ctx, r.source.wantedExemplars(), r.source.backup.Metadata))
}

// prepare fills in the plan and returns the block ranges to download.
func (r *restorer) prepare(ctx context.Context, parts []blockRange) []blockRange {
	cutoff := r.target.cutoff()
	var retained, ofBackup []bucket.Block
	for _, p := range parts {
		switch {
		case p.maxt < cutoff:
		case p.longTerm:
			retained = append(retained, p.entry)
		default:
			ofBackup = append(ofBackup, r.source.entryOf(p.block))
		}
	}
	r.report.plan.Deletes = countDeletes(r.source.catalog(), retained)
	r.report.plan.LaterDeletes = countDeletes(r.source.later, slices.Concat(retained, ofBackup, r.source.references))
	step := progress.Begin(ctx, "Choosing the blocks to restore", int64(len(parts)), "blocks")
	defer step.End()
	var served []blockRange
	parts = slices.DeleteFunc(parts, func(p blockRange) bool {
		step.Add(1)
		switch {
		case p.longTerm && !r.served.belongsOnNodes(p) && r.served.leaveToTarget(ctx, p.entry):
			served = append(served, p)
		case p.maxt < cutoff:
			r.report.plan.Expired++
			r.report.result.Expired += r.excluded.countSkipped(ctx, p)
		// An operator writes off a lost block by deleting its time range, so such a block must not be
		// read.
		case p.longTerm:
			return r.source.deletes(p.entry).CoversBlock(p.entry)
		case r.source.deletesIn(p).CoversBlock(r.source.entryOf(p.block)):
			r.report.result.Deleted += r.excluded.countSkipped(ctx, p)
		default:
			return false
		}
		return true
	})
	for _, p := range parts {
		if p.longTerm {
			r.report.plan.BucketBlocks++
		} else {
			r.report.plan.BackupBlocks++
		}
	}
	return r.served.withOverriding(parts, served)
}
