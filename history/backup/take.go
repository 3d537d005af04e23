// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"path"
	"path/filepath"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	v1 "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/fileutil"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// Take backs up the nodes of a cluster, and continues the work of an interrupted backup. The result
// only refers to long-term storage; see TakeSelfContained.
//
// It verifies each block that it stores. Of the blocks that the repository already has, it checks the
// sizes, and reads a share, so that each is read once in 30 days. It repairs those that are corrupt.
//
// If the cluster knows that it lacks samples, Take returns both the stored backup and an error.
func (r *Repository) Take(ctx context.Context, node client.Endpoint) (*Backup, error) {
	if err := newNode(node, r.logger).awaitListing(ctx); err != nil {
		return nil, err
	}
	made, err := r.take(ctx, node, &Backup{}, false)
	if err != nil {
		return nil, err
	}
	return made, made.checkComplete()
}

// take fills in b and stores it. hasPreliminary is whether a preliminary backup has just been taken.
func (r *Repository) take(ctx context.Context, node client.Endpoint, b *Backup, hasPreliminary bool) (*Backup, error) {
	b.Version, b.Time, b.facts = version, time.Now().UTC(), map[ulid.ULID]blockFacts{}
	b.name = newName(b.Time)
	t := &backupRun{Repository: r, node: newNode(node, r.logger), backup: b, hasPreliminary: hasPreliminary, changed: map[uint64]map[int64]bool{}}
	err := r.watch(ctx, func(ctx context.Context) error {
		err := t.run(ctx)
		if t.triedAll && ctx.Err() == nil {
			if err := t.removeCheckpoints(ctx, err == nil); err != nil {
				r.logger.Warn("Failed to remove the remains of unfinished backups; the next backup tries again", "err", err)
			}
		}
		if err == nil {
			t.removePreliminary(ctx)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return b, nil
}

// backupRun holds the state of a running backup.
type backupRun struct {
	*Repository
	node   *node
	backup *Backup
	lease  *lease

	hasPreliminary bool // See Repository.take.

	// The state when the run began.
	existing       []*Backup // The backups of all clusters.
	sawCheckpoints bool      // Any cluster had an unfinished backup.
	bases          []*baseBackup
	stored         map[ulid.ULID]storedBlock
	local          []client.Partition // The partitions of the nodes.

	changed  map[uint64]map[int64]bool // The results of changedSince, by log index.
	written  []*Backup                 // The checkpoints of this run.
	triedAll bool                      // Every time range has been added or skipped.
}

func (t *backupRun) run(ctx context.Context) error {
	partitions, err := t.plan(ctx)
	if err != nil {
		return err
	}
	if t.isFirstCopy() && !t.hasPreliminary {
		return errPaused
	}
	if t.lease, err = t.acquire(ctx, t.backup.name+runningSuffix); err != nil {
		return err
	}
	defer t.lease.release(ctx)
	var reusable []ulid.ULID
	for _, base := range t.bases {
		reusable = append(reusable, base.blockIDs()...)
	}
	if err := t.lease.protect(ctx, reusable...); err != nil {
		return err
	}
	if t.stored, err = t.listStored(ctx); err != nil {
		return err
	}
	if err := t.addAll(ctx, partitions); err != nil {
		return err
	}
	if err := t.addExemplarsAndMetadata(ctx); err != nil {
		return err
	}
	if err := t.addHolds(ctx); err != nil {
		return err
	}
	return t.commit(ctx)
}

// plan chooses the bases, and returns the time ranges to back up, sorted by time.
func (t *backupRun) plan(ctx context.Context) ([]client.Partition, error) {
	l, err := t.List(ctx)
	if err != nil {
		return nil, err
	}
	// The new manifest would lack the holds on and of such a backup, so a prune could remove the last
	// copy of lost samples.
	if err := l.unavailable(); err != nil {
		return nil, err
	}
	for _, err := range l.Unreadable {
		t.logger.Warn("Ignoring a backup with an unreadable manifest", "err", err)
	}
	checkpoints, err := t.readCheckpoints(ctx)
	if err != nil {
		return nil, err
	}
	if err := t.readCluster(ctx); err != nil {
		return nil, err
	}
	t.existing, t.sawCheckpoints = l.Backups, len(checkpoints) > 0
	t.bases = t.chooseBases(checkpoints)
	if len(t.bases) > 0 && t.bases[0].isCheckpoint {
		t.logger.Info("Continuing an unfinished backup", "name", runOf(t.bases[0].Backup))
	}
	if t.backup.SelfContained {
		return t.withLongTerm(t.local)
	}
	return t.local, nil
}

// readCluster reads the cluster's partitions. It also records the cluster's identity, log position,
// rule groups and pushed configuration in the backup.
func (t *backupRun) readCluster(ctx context.Context) error {
	h, err := t.node.readHistory(ctx, url.Values{"rule_groups": {"true"}})
	if err != nil {
		return err
	}
	t.backup.ClusterID, t.backup.Index, t.backup.Terms, t.backup.Labels = h.ClusterID, h.Index, h.Terms, h.Labels
	t.backup.LongTerm, t.backup.RetentionPolicy, t.backup.RuleGroups = h.LongTerm, h.RetentionPolicy, h.RuleGroups
	t.backup.Retention = h.Retention
	t.backup.Gaps = gapsOf(h)
	t.backup.LastDelete = *h.LastDelete
	t.local = h.Partitions
	t.backup.Config, err = t.node.readConfig(ctx)
	return err
}

// updateRetention accounts for the samples that have expired during the export of p. The manifest
// must describe what its blocks lack, or later backups would reuse them after a policy is reverted.
func (t *backupRun) updateRetention(ctx context.Context, p client.Partition) error {
	h, err := t.node.readState(ctx, p)
	if err != nil {
		return err
	}
	if h.ClusterID != t.backup.ClusterID {
		return errOtherCluster(h.ClusterID, t.backup.ClusterID)
	}
	if !h.RetentionPolicy.Covers(t.backup.RetentionPolicy) {
		return fmt.Errorf("the retention policy changed during the backup; %w", errClusterChanged)
	}
	t.backup.RetentionPolicy, t.backup.Retention = h.RetentionPolicy, h.Retention
	if t.backup.LongTerm != nil && h.LongTerm != nil {
		t.backup.LongTerm.Kept = max(t.backup.LongTerm.Kept, h.LongTerm.Kept)
	}
	return t.confirmCopy(h, p)
}

// addAll adds the blocks of the time ranges to the backup.
func (t *backupRun) addAll(ctx context.Context, partitions []client.Partition) error {
	step := progress.Begin(ctx, "Backing up", int64(len(partitions)), "time ranges")
	defer step.End()
	units := &unitRunner{repo: t.Repository, node: t.node, logger: t.logger}
	for _, p := range partitions {
		var transferred bool
		done, err := units.run(ctx, p.Start, p.End, func() (err error) {
			transferred, err = t.add(ctx, p)
			return err
		})
		switch {
		case err != nil:
			return errors.Join(units.err(), err)
		case done && transferred:
			units.finishUnit()
			step.Add(1)
			if t.pausesAfter(p) {
				return errPaused
			}
		default:
			step.Skip(1)
		}
	}
	t.triedAll = true
	return units.err()
}

// add adds the block of one time range to the backup, and reports whether it had to transfer it.
func (t *backupRun) add(ctx context.Context, p client.Partition) (transferred bool, _ error) {
	base, x, err := t.findBase(ctx, p)
	if err != nil {
		return false, err
	}
	if base == nil {
		return true, t.export(ctx, p)
	}
	transferred, err = t.reuseBlock(ctx, base, x)
	if !errors.Is(err, bucket.ErrCorrupt) {
		base.used = true
		if err == nil {
			t.backup.Blocks = append(t.backup.Blocks, x)
		}
		return transferred, err
	}
	if !base.isCheckpoint { // Otherwise its upload was probably interrupted.
		t.logger.Warn("Block of an earlier backup is missing or corrupt; exporting it again", "from", timeutil.FormatMillis(p.Start), "err", err)
	}
	return true, t.export(ctx, p)
}

// export fetches a time range from the cluster, and stores it unless it has no samples.
func (t *backupRun) export(ctx context.Context, p client.Partition) (err error) {
	work, err := fileutil.NewWorkDir(t.tempDir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, work.Remove()) }()
	dir := filepath.Join(work.Path, "block")
	fetch := client.Fetch
	if t.backup.SelfContained {
		fetch = client.FetchServed
	}
	found, err := t.node.download(ctx, dir, func() (bool, error) { return fetch(ctx, t.node.api, p, t.backup.Index, dir) })
	if err == nil {
		err = t.updateRetention(ctx, p)
	}
	if err != nil || !found {
		return err
	}
	m, err := blocks.ReadMeta(dir)
	if err != nil {
		return err
	}
	// Decode the block first. Its checksums are computed only now, so they would not reveal
	// corruption during the export.
	x := Block{MinTime: p.Start, MaxTime: p.End}
	facts, err := factsOf(ctx, dir, x)
	if err != nil {
		return fmt.Errorf("read exported block: %w", err)
	}
	if facts.Samples != m.Stats.NumSamples {
		return fmt.Errorf("exported block has %d samples instead of %d", facts.Samples, m.Stats.NumSamples)
	}
	if x.ULID, err = bucket.NameContext(ctx, dir, p.End); err != nil {
		return err
	}
	x.Bytes = durable.Size(filepath.Join(dir, "chunks")) + durable.Size(filepath.Join(dir, bucket.IndexFile))
	t.backup.facts[x.ULID] = facts
	if err := t.store(ctx, x, dir, m); err != nil {
		return err
	}
	t.backup.Blocks = append(t.backup.Blocks, x)
	return nil
}

// store uploads the block x from dir, unless the repository already has it.
func (t *backupRun) store(ctx context.Context, x Block, dir string, m tsdb.BlockMeta) error {
	// The nodes report changes per block, so an export often yields a block that a base already has.
	vouches := func(base *baseBackup) bool {
		return slices.Contains(base.overlapping(x), x) && t.needsNoReading(base, x)
	}
	var err error
	intact := slices.ContainsFunc(t.bases, vouches)
	if !intact {
		intact, err = t.hasIntact(ctx, x)
	}
	if err == nil {
		err = t.checkpoint(ctx, x)
	}
	if err != nil {
		return err
	}
	if intact {
		return t.finishBlock(ctx, x)
	}
	_, err = bucket.Upload(ctx, t.objects, dir, bucket.Meta{BlockMeta: m, Thanos: bucket.Thanos{Labels: t.backup.Labels}}, x.MaxTime)
	// The read-back also fails if a concurrent backup has written its meta.json for this block.
	if errors.Is(err, bucket.ErrCorrupt) {
		intact, _ = t.hasIntact(ctx, x) // The upload's error matters more.
	}
	if err != nil && !intact {
		return err
	}
	t.logger.Info("Stored a block", "block", x.ULID, "from", timeutil.FormatMillis(x.MinTime), "bytes", x.Bytes)
	return t.finishBlock(ctx, x)
}

// hasIntact reports whether the repository has an intact copy of a block. It marks a corrupt copy as
// suspect, because a checkpoint would otherwise vouch for it after an interrupted repair.
func (t *backupRun) hasIntact(ctx context.Context, x Block) (bool, error) {
	exists, err := t.objects.Exists(ctx, path.Join(x.ULID.String(), metaFile))
	if err != nil || !exists {
		return false, err
	}
	if err = t.checkBlock(ctx, x); !errors.Is(err, bucket.ErrCorrupt) {
		return err == nil, err
	}
	t.logger.Warn("Repairing a corrupt block", "err", err)
	return false, t.markSuspect(ctx, x)
}

func (t *backupRun) addExemplarsAndMetadata(ctx context.Context) error {
	exemplars, err := t.newestExemplars(ctx)
	if err != nil {
		return fmt.Errorf("read exemplars: %w", err)
	}
	metadata, err := get[map[string][]v1.Metadata](ctx, t.node, "api/v1/metadata", nil)
	if err != nil {
		return fmt.Errorf("read metadata: %w", err)
	}
	t.backup.Exemplars, t.backup.Metadata = exemplars, *metadata
	return nil
}

// commit confirms that the blocks are still present, and writes the manifest. A lifecycle rule may
// have removed one since it was checked, and so may a prune that has not seen its checkpoint.
func (t *backupRun) commit(ctx context.Context) error {
	b := t.backup
	err := t.lease.protect(ctx, b.blockIDs()...)
	if err != nil {
		return err
	}
	if err := t.checkAllPresent(ctx); err != nil {
		return fmt.Errorf("final check failed, so check that no lifecycle rule deletes objects, and run the backup again: %w", err)
	}
	if err := t.writeManifest(ctx, b); err != nil {
		return fmt.Errorf("write manifest: %w", err)
	}
	_, err = readManifest(ctx, t.objects, b.name)
	if err == nil && !t.lease.held() {
		// A prune that has seen the lease expire may have missed the manifest.
		err = t.lease.protect(ctx)
		if err == nil {
			err = t.checkAllPresent(ctx)
		}
	}
	if err != nil {
		err = fmt.Errorf("final check failed, so check that no lifecycle rule deletes objects, and run the backup again: %w", err)
		return errors.Join(err, t.deleteObject(ctx, b.name+manifestSuffix))
	}
	return nil
}

// checkAllPresent compares the backup with a listing, and completes its facts.
func (t *backupRun) checkAllPresent(ctx context.Context) error {
	stored, err := t.listStored(ctx)
	if err != nil {
		return err
	}
	all := map[ulid.ULID]blockFacts{}
	for _, x := range t.backup.Blocks {
		facts := t.backup.facts[x.ULID]
		if !stored[x.ULID].matches(x, facts) {
			// The listing may be stale, or a concurrent backup may have rewritten meta.json.
			if err := t.checkPresent(ctx, x); err != nil {
				return err
			}
		}
		facts.MetaBytes = stored[x.ULID].metaBytes
		all[x.ULID] = facts
	}
	t.backup.facts = all
	return nil
}
