// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/oklog/ulid/v2"
	v1 "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/util/batch"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

const partitionsPath = "api/v1/admin/tsdb/partitions"

// exportLimit is how much a backup exports to the local disk before it stores those blocks. They are
// leased together, because each change of the lease rewrites it and lists the whole repository.
var exportLimit = batch.Size{Count: 1024, Bytes: 32 << 20}

// Take backs up the cluster that node belongs to. Blocks that the repository already has are read
// back, and uploaded again if they are missing or corrupt.
func (r *Repository) Take(ctx context.Context, node *url.URL) (*Backup, error) {
	return r.take(ctx, node, &Backup{})
}

func (r *Repository) take(ctx context.Context, node *url.URL, b *Backup) (_ *Backup, err error) {
	b.Version, b.Time = version, time.Now().UTC()
	t := &backupRun{Repository: r, node: newNode(node, r.logger), backup: b}
	t.backup.name = newName(t.backup.Time)
	partitions, reusable, err := t.plan(ctx)
	if err == nil && b.SelfContained {
		partitions, err = t.withLongTerm(partitions)
	}
	if err != nil {
		return nil, err
	}
	if t.lease, err = r.acquire(ctx, t.backup.name+runningSuffix); err != nil {
		return nil, err
	}
	defer func() { t.lease.release(ctx, err != nil) }()
	if err := t.lease.protect(ctx, reusable.blockIDs()...); err != nil {
		return nil, err
	}
	if err := t.addAll(ctx, partitions, reusable); err != nil {
		return nil, err
	}
	if err := t.addEmptyTombstones(ctx); err != nil {
		return nil, err
	}
	if err := t.addExemplarsAndMetadata(ctx); err != nil {
		return nil, err
	}
	if err := t.addHolds(ctx); err != nil {
		return nil, err
	}
	if err := t.commit(ctx); err != nil {
		return nil, err
	}
	return t.backup, nil
}

// backupRun holds the state of a running backup.
type backupRun struct {
	*Repository
	node   *node
	backup *Backup
	lease  *lease
	// existing are the backups of all clusters when the run began.
	existing []*Backup
	// local are the partitions of the nodes when the run began.
	local []client.Partition

	work         string          // The temporary directory of the exported blocks.
	exported     []exportedBlock // They are yet to be stored.
	exportedSize batch.Size
}

// exportedBlock is a checked block on the local disk.
type exportedBlock struct {
	Block
	dir  string
	meta tsdb.BlockMeta
}

// plan returns the cluster's partitions, and the base backup that their Changed flags refer to.
// The base is empty if there is no suitable backup.
func (t *backupRun) plan(ctx context.Context) (_ []client.Partition, base *Backup, err error) {
	l, err := t.List(ctx)
	if err != nil {
		return nil, nil, err
	}
	for _, err := range l.Unreadable {
		t.logger.Warn("Ignoring a backup with an unreadable manifest", "err", err)
	}
	partitions, err := t.readPartitions(ctx, 0)
	if err != nil {
		return nil, nil, err
	}
	t.existing = l.Backups
	for _, b := range slices.Backward(l.Backups) {
		if !t.canBuildOn(b) || b.SelfContained != t.backup.SelfContained {
			continue
		}
		if partitions, err = t.readPartitions(ctx, b.Index); err != nil || t.canBuildOn(b) {
			return partitions, b, err
		}
		break
	}
	return partitions, &Backup{}, nil
}

// canBuildOn reports whether base.Index is a position in the cluster's current log. If the manifest
// has no terms to prove that, all partitions are exported, but existing blocks are still reused.
func (t *backupRun) canBuildOn(base *Backup) bool {
	return t.backup.ClusterID == base.ClusterID && t.backup.follows(base) && (len(base.Terms) > 0 || len(t.backup.Terms) == 0)
}

// readPartitions returns the cluster's partitions, flagging those that changed after the log index
// since. It also records the cluster's identity, log position, rule groups and pushed
// configuration in the backup.
func (t *backupRun) readPartitions(ctx context.Context, since uint64) ([]client.Partition, error) {
	h, err := get[client.History](ctx, t.node, partitionsPath, url.Values{
		"since": {strconv.FormatUint(since, 10)}, "rule_groups": {"true"}, "config": {"true"},
	})
	if err != nil {
		return nil, err
	}
	t.backup.ClusterID, t.backup.Index, t.backup.Terms, t.backup.Labels = h.ClusterID, h.Index, h.Terms, h.Labels
	t.backup.LongTerm, t.backup.RetentionPolicy, t.backup.RuleGroups = h.LongTerm, h.RetentionPolicy, h.RuleGroups
	t.backup.Retention, t.backup.Config, t.local = h.Retention, h.Config, h.Partitions
	return h.Partitions, nil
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
		return errors.New("the retention policy changed during the backup; run the backup again")
	}
	t.backup.RetentionPolicy, t.backup.Retention = h.RetentionPolicy, h.Retention
	if t.backup.LongTerm != nil && h.LongTerm != nil {
		t.backup.LongTerm.Kept = max(t.backup.LongTerm.Kept, h.LongTerm.Kept)
	}
	return t.confirmCopy(h, p)
}

// addAll adds the blocks of the partitions to the backup.
func (t *backupRun) addAll(ctx context.Context, partitions []client.Partition, base *Backup) (err error) {
	if t.work, err = os.MkdirTemp(t.tempDir, "deucalion-backup-"); err != nil {
		return err
	}
	defer os.RemoveAll(t.work)
	progress := newProgressLog(t.logger, "Backing up time ranges", len(partitions))
	for i, p := range partitions {
		if err := t.add(ctx, p, base); err != nil {
			return fmt.Errorf("samples from %s: %w", formatTime(p.Start), err)
		}
		progress.advance()
		isFull := t.exportedSize.Count >= exportLimit.Count || t.exportedSize.Bytes >= exportLimit.Bytes
		if isFull || i == len(partitions)-1 {
			if err := t.storeExported(ctx); err != nil {
				return err
			}
		}
	}
	slices.SortFunc(t.backup.Blocks, func(a, b Block) int { return cmp.Compare(a.MinTime, b.MinTime) })
	return nil
}

// add adds the block of one partition to the backup if base has it, and otherwise exports it.
func (t *backupRun) add(ctx context.Context, p client.Partition, base *Backup) error {
	unchanged := !p.Changed && t.backup.RetentionPolicy.AgreesOn(base.RetentionPolicy, p.Start, p.End)
	sameCopy := t.backup.Copied[p.Start] == base.Copied[p.Start]
	if i := base.indexOf(p.Start, p.End); i >= 0 && unchanged && sameCopy {
		err := t.checkBlock(ctx, base.Blocks[i])
		if err == nil {
			t.backup.Blocks = append(t.backup.Blocks, base.Blocks[i])
		}
		if !errors.Is(err, bucket.ErrCorrupt) {
			return err
		}
		t.logger.Warn("Block of an earlier backup is missing or corrupt; exporting it again", "from", formatTime(p.Start), "err", err)
	}
	dir := filepath.Join(t.work, strconv.FormatInt(p.Start, 10))
	fetch := client.Fetch
	if t.backup.SelfContained {
		fetch = client.FetchComplete
	}
	found, err := t.node.download(ctx, dir, func() (bool, error) { return fetch(ctx, t.node.url, p, t.backup.Index, dir) })
	if err == nil {
		err = t.updateRetention(ctx, p)
	}
	if err != nil || !found {
		return err
	}
	return t.checkExport(ctx, dir, p)
}

// checkExport reads the block in dir, and adds it to t.exported.
func (t *backupRun) checkExport(ctx context.Context, dir string, p client.Partition) error {
	m, err := blocks.ReadMeta(dir)
	if err != nil {
		return err
	}
	// Decode the block first. Its checksums are computed only now, so they would not reveal
	// corruption during the export.
	got, err := digestOf(ctx, []string{dir}, entry.TimeRange{Mint: p.Start, Maxt: p.End - 1})
	if err != nil {
		return fmt.Errorf("read exported block: %w", err)
	}
	if got.Samples != m.Stats.NumSamples {
		return fmt.Errorf("exported block has %d samples instead of %d", got.Samples, m.Stats.NumSamples)
	}
	x := Block{MinTime: p.Start, MaxTime: p.End}
	if x.ULID, err = bucket.Name(dir, p.End); err != nil {
		return err
	}
	t.exported = append(t.exported, exportedBlock{x, dir, m})
	t.exportedSize = t.exportedSize.Add(batch.Size{Count: 1, Bytes: durable.Size(dir)})
	return nil
}

// storeExported moves the exported blocks into the repository, and adds them to the backup.
func (t *backupRun) storeExported(ctx context.Context) error {
	if len(t.exported) == 0 {
		return nil
	}
	var ids []ulid.ULID
	for _, e := range t.exported {
		ids = append(ids, e.ULID)
	}
	if err := t.lease.protect(ctx, ids...); err != nil {
		return err
	}
	for _, e := range t.exported {
		if err := errors.Join(t.store(ctx, e), os.RemoveAll(e.dir)); err != nil {
			return fmt.Errorf("samples from %s: %w", formatTime(e.MinTime), err)
		}
	}
	t.exported, t.exportedSize = nil, batch.Size{}
	return nil
}

// store uploads a leased block, unless the repository already has it.
func (t *backupRun) store(ctx context.Context, e exportedBlock) error {
	x := e.Block
	stored, err := t.reuse(ctx, x)
	if err != nil {
		return err
	}
	if stored == nil {
		stored, err = bucket.Upload(ctx, t.objects, e.dir, bucket.Meta{
			BlockMeta: e.meta, Thanos: bucket.Thanos{Labels: t.backup.Labels},
		}, x.MaxTime)
		// The read-back also fails if a concurrent backup has written its meta.json for this block.
		if err != nil && (!errors.Is(err, bucket.ErrCorrupt) || stored == nil || t.checkBlock(ctx, x) != nil) {
			return err
		}
		t.logger.Info("Stored a block", "block", x.ULID, "from", formatTime(x.MinTime), "bytes", stored.Bytes())
	}
	x.Bytes = stored.Bytes()
	t.backup.Blocks = append(t.backup.Blocks, x)
	return nil
}

// reuse returns the meta.json of a block if the repository has an intact copy, and otherwise nil.
// It removes the meta.json of a corrupt copy, because bucket.Upload might keep a wrong one.
func (t *backupRun) reuse(ctx context.Context, x Block) (*bucket.Meta, error) {
	m, err := bucket.ReadMeta(ctx, t.objects, x.ULID)
	if m == nil {
		return nil, err
	}
	if err = t.checkBlock(ctx, x); !errors.Is(err, bucket.ErrCorrupt) {
		return m, err
	}
	t.logger.Warn("Repairing a corrupt block", "err", err)
	return nil, t.deleteObject(ctx, x.ULID.String()+"/meta.json")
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

// commit writes the manifest and confirms that the backup is complete. Lifecycle rules and older
// releases ignore the lease, so they may have removed a block since it was checked.
func (t *backupRun) commit(ctx context.Context) error {
	if !t.lease.held() {
		// A prune that has seen the lease expire may still be deleting.
		if err := t.lease.protect(ctx); err != nil {
			return err
		}
	}
	if err := t.writeManifest(ctx, t.backup); err != nil {
		return fmt.Errorf("write manifest: %w", err)
	}
	_, err := readManifest(ctx, t.objects, t.backup.name)
	progress := newProgressLog(t.logger, "Checking that the blocks are still present", len(t.backup.Blocks))
	for _, x := range t.backup.Blocks {
		if err == nil {
			err = t.checkPresent(ctx, x)
			progress.advance()
		}
	}
	if err != nil {
		err = fmt.Errorf("final check failed, run the backup again: %w", err)
		return errors.Join(err, t.deleteObject(ctx, t.backup.name+manifestSuffix))
	}
	return nil
}
