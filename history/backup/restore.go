// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/url"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/fsm/digest"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/history/ship"
)

// batchBytes is roughly how much is staged on the local disk and imported at once.
const batchBytes = 1 << 30

// Restore loads a new cluster from a backup, and from the blocks that the old cluster uploaded to
// long-term storage in the same bucket. Samples that the new cluster already has are kept.
type Restore struct {
	From objstore.Bucket
	To   *url.URL // The URL of any node. The admin API must be enabled.
	// Name selects the backup. If it is empty, the newest backup of the source cluster is used.
	Name string
	// Labels and ClusterID select the source cluster if From has data of several clusters.
	Labels    labels.Labels
	ClusterID string
	// Until excludes later samples, unless it is zero.
	Until time.Time
	// SkipRuleGroups leaves out the groups of the rules API.
	SkipRuleGroups bool
	// TempDir is where blocks are staged. If it is empty, the system's default is used.
	TempDir string
	// Planned, if set, is called before anything is imported.
	Planned func(Plan)
	// Progress is called with the number of bytes to restore.
	Progress func(total int64) client.Progress
	Logger   *slog.Logger
}

// Plan describes the data that a restore is about to import.
type Plan struct {
	Backup *Backup       // Nil if the source cluster has no backup.
	Labels labels.Labels // The external labels of the source cluster.
	// BackupBlocks and BucketBlocks count the blocks from the backup and from long-term storage.
	BackupBlocks, BucketBlocks int
	// Retention is the retention time of the target cluster, or 0 if it has no time limit.
	Retention time.Duration
	// Expired counts the blocks that are skipped because they are older than Retention.
	Expired int
	// Served counts the blocks that are older than Retention, but that the target cluster already
	// queries in its bucket. They are not included in Expired.
	Served int
	// Deletes counts the recorded deletes that are applied to the blocks from long-term storage.
	Deletes int
}

// restorer holds the state of a running restore.
type restorer struct {
	*Restore
	repo   *Repository
	plan   Plan
	target *client.History
	source *ship.Recovered
	served []catalog.Block // The blocks that the target queries in its own bucket.
	// These failures are reported at the end, so that as much as possible is restored.
	skipped, unconfirmed []error
}

// Run restores the data. It succeeds only if the samples on every node match the source.
func (r *Restore) Run(ctx context.Context) error {
	return (&restorer{Restore: r, repo: NewRepository(r.From, r.TempDir, r.Logger)}).run(ctx)
}

func (r *restorer) run(ctx context.Context) error {
	parts, err := r.prepare(ctx)
	if err != nil {
		return errors.Join(err, errors.Join(r.skipped...))
	}
	if r.Planned != nil {
		r.Planned(r.plan)
	}
	progress := r.Progress(bytesOf(parts))
	for len(parts) > 0 {
		// Overlapping ranges go into one batch, because they can only be compared together.
		n, size, end := 0, int64(0), int64(math.MinInt64)
		for n < len(parts) && (size < batchBytes || parts[n].mint <= end) {
			size, end = size+parts[n].block.Bytes, max(end, parts[n].maxt)
			n++
		}
		if err := r.importBatch(ctx, parts[:n], progress); err != nil {
			return err
		}
		parts = parts[n:]
	}
	if r.plan.Backup != nil {
		err = errors.Join(r.writeExemplarsAndMetadata(ctx, r.plan.Backup), r.restoreRuleGroups(ctx, r.plan.Backup))
	}
	if len(r.skipped) > 0 {
		err = errors.Join(err, fmt.Errorf("%d blocks could not be read, and all others were imported; "+
			"repair them or choose another backup with --backup, then restore again:\n%w", len(r.skipped), errors.Join(r.skipped...)))
	}
	return errors.Join(err, errors.Join(r.unconfirmed...))
}

// prepare fills in the plan and returns the block ranges to import.
func (r *restorer) prepare(ctx context.Context) ([]blockRange, error) {
	b, longTerm, err := r.choose(ctx)
	if err != nil {
		return nil, err
	}
	parts := rangesToRestore(b, longTerm, r.Until)
	if len(parts) == 0 && len(rangesToRestore(b, longTerm, time.Time{})) > 0 {
		return nil, errors.New("all samples are later than --until")
	}
	if r.plan.Retention, err = r.retention(ctx); err != nil {
		return nil, err
	}
	served, cutoff := r.servedByTarget(), r.cutoff()
	r.plan.Deletes = r.countDeletes(slices.DeleteFunc(slices.Clone(parts), func(p blockRange) bool { return p.maxt <= cutoff }))
	parts = slices.DeleteFunc(parts, func(p blockRange) bool {
		switch {
		case p.maxt > cutoff:
			// An operator writes off a lost block by deleting its time range, so such a block must
			// not be read.
			return p.longTerm && r.deletes(p.entry).CoversBlock(p.entry)
		case served(p):
			r.plan.Served++
		default:
			r.plan.Expired++
		}
		return true
	})
	if r.plan.Expired > 0 && len(parts) == 0 {
		return nil, fmt.Errorf("all samples are older than the retention of the target cluster (%s); "+
			"first raise --storage.tsdb.retention.time or, if the source cluster had a retention policy, set the same --storage.retention.policy-file",
			model.Duration(r.plan.Retention))
	}
	for _, p := range parts {
		if p.longTerm {
			r.plan.BucketBlocks++
		} else {
			r.plan.BackupBlocks++
		}
	}
	return parts, nil
}

// clusterStatus is the part of /api/v1/cluster that a restore needs.
type clusterStatus struct {
	Nodes []struct {
		Differences []struct {
			Setting  string `json:"setting"`
			InEffect string `json:"in_effect"`
		} `json:"settings_differences"`
	} `json:"nodes"`
}

// retention returns the retention time of the target cluster, or 0 if it has none.
func (r *restorer) retention(ctx context.Context) (time.Duration, error) {
	info, err := client.Get[struct {
		Retention string `json:"storageRetention"`
	}](ctx, r.To, "api/v1/status/runtimeinfo", nil)
	if err != nil {
		return 0, err
	}
	// The runtime info shows one node's configuration. If any node differs, the cluster status has
	// the majority's value.
	status, err := client.Get[clusterStatus](ctx, r.To, "api/v1/cluster", nil)
	if err != nil {
		return 0, err
	}
	for _, n := range status.Nodes {
		for _, d := range n.Differences {
			if d.Setting == "storage.tsdb.retention.time" {
				info.Retention = d.InEffect
			}
		}
	}
	var first string
	_, _ = fmt.Sscan(info.Retention, &first) // The format is "15d or 10GiB".
	age, _ := model.ParseDuration(first)     // Parsing fails if there is no time limit.
	return time.Duration(age), nil
}

// cutoff returns the timestamp before which the target cluster drops samples at this moment.
func (r *restorer) cutoff() int64 {
	if r.plan.Retention == 0 {
		return math.MinInt64
	}
	return time.Now().Add(-r.plan.Retention).UnixMilli()
}

func bytesOf(parts []blockRange) (n int64) {
	for _, p := range parts {
		n += p.block.Bytes
	}
	return n
}

// importBatch downloads and imports the block ranges, and compares the result with the source.
func (r *restorer) importBatch(ctx context.Context, parts []blockRange, progress client.Progress) (err error) {
	work, err := os.MkdirTemp(r.TempDir, "deucalion-restore-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(work)) }()
	var staged []blockRange
	for _, p := range parts {
		found, err := r.stage(ctx, p, p.stagedDir(work))
		if err != nil {
			err = fmt.Errorf("block %s (%s to %s): %w", p.block.ULID, formatTime(p.block.MinTime), formatTime(p.block.MaxTime), err)
			if !errors.Is(err, bucket.ErrCorrupt) {
				return err
			}
			r.skipped = append(r.skipped, err)
		} else if found { // The server rejects empty blocks.
			staged = append(staged, p)
		}
	}
	dirs, err := r.merge(ctx, work, staged)
	if err != nil {
		return fmt.Errorf("merge overlapping blocks: %w", err)
	}
	// The upload also contains meta.json and tombstones, which the total does not include.
	remaining := bytesOf(parts)
	advance := func(n int64) {
		n = min(n, remaining)
		remaining -= n
		progress(n)
	}
	if len(dirs) == 0 {
		advance(remaining)
		return nil
	}
	report, err := client.Import(ctx, r.To, dirs, imports.DedupNever, advance)
	if err != nil {
		return err
	}
	advance(remaining)
	for _, warning := range report.Warnings {
		r.Logger.Warn("Import returned a warning", "warning", warning)
	}
	r.Logger.Info("Imported blocks", "blocks", len(dirs), "samples", report.Samples, "already_present", report.Duplicates)
	if err := r.compare(ctx, dirs, staged); err != nil {
		r.unconfirmed = append(r.unconfirmed, err)
	}
	return nil
}

// stage downloads a block to dir, removes the samples that are deleted or outside the range p, and
// reports whether any samples remain.
func (r *restorer) stage(ctx context.Context, p blockRange, dir string) (found bool, err error) {
	if p.longTerm {
		err = bucket.Download(ctx, r.From, p.block.ULID, dir)
	} else {
		err = r.repo.download(ctx, p.block, dir)
	}
	if err != nil || !p.longTerm && p.whole() {
		return err == nil, err
	}
	var d digest.Range
	if err = r.trim(ctx, p, dir); err == nil {
		// Decoding checks TSDB's own checksums, which are all that a foreign block may have.
		d, err = digestOf(ctx, []string{dir}, entry.TimeRange{Mint: p.mint, Maxt: p.maxt})
	}
	// A full local disk does not mean that the block is corrupt.
	if err != nil && ctx.Err() == nil && !errors.Is(err, syscall.ENOSPC) {
		err = fmt.Errorf("%w: %w", bucket.ErrCorrupt, err)
	}
	return d.Samples > 0, err
}

// trim adds tombstones to a staged block for the samples that are deleted or outside the range p.
func (r *restorer) trim(ctx context.Context, p blockRange, dir string) (err error) {
	b, err := tsdb.OpenBlock(nil, dir, nil, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	if b.MinTime() < p.mint {
		err = b.Delete(ctx, b.MinTime(), p.mint-1, everySeries)
	}
	if b.MaxTime()-1 > p.maxt && err == nil {
		err = b.Delete(ctx, p.maxt+1, b.MaxTime(), everySeries)
	}
	if !p.longTerm {
		return err
	}
	for _, d := range r.deletes(p.entry) {
		for _, matchers := range d.Selectors {
			if err == nil {
				err = b.Delete(ctx, max(d.Mint, b.MinTime()), min(d.Maxt, b.MaxTime()), slices.Clone(matchers)...)
			}
		}
	}
	return err
}
