// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"errors"
	"math/bits"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

const (
	// verifyPeriod is the time in which the backups of a cluster read each old block once.
	verifyPeriod = 30 * 24 * time.Hour
	// suspectFile marks a block in which corruption was found, so that the next backup reads it out
	// of turn. Every release ignores the file, and removes it together with its block.
	suspectFile = "suspect"
	metaFile    = "meta.json"
)

// baseBackup is a manifest or a checkpoint whose blocks a run may reuse.
type baseBackup struct {
	*Backup
	isCheckpoint bool
	used         bool
}

// chooseBases returns the newest suitable backup of each kind and all suitable checkpoints, newest
// first. Ordinary and self-contained backups agree on the ranges that are only on the nodes.
func (t *backupRun) chooseBases(checkpoints []*Backup) (bases []*baseBackup) {
	hasKind := map[bool]bool{}
	for _, b := range slices.Backward(t.existing) {
		if !hasKind[b.SelfContained] && t.backup.canBuildOn(b) {
			bases, hasKind[b.SelfContained] = append(bases, &baseBackup{Backup: b}), true
		}
	}
	for _, c := range checkpoints {
		// A backup supersedes its checkpoints, so a preliminary one must leave those of the copy alone.
		if t.backup.canBuildOn(c) && c.SelfContained == t.backup.SelfContained {
			bases = append(bases, &baseBackup{Backup: c, isCheckpoint: true})
		}
	}
	slices.SortFunc(bases, func(a, b *baseBackup) int { return cmp.Or(b.Time.Compare(a.Time), cmp.Compare(b.name, a.name)) })
	return bases
}

// canBuildOn reports whether base.Index is a position in the log of b. If the manifest has no terms
// to prove that, all partitions are exported, but existing blocks are still reused.
func (b *Backup) canBuildOn(base *Backup) bool {
	// A cluster has no terms until its second election. If it knew its longest retention, it was recent
	// enough to record the term with which a rollback would have begun.
	isFromFirstTerm := len(b.Terms) > 0 && b.Terms[0].Index > base.Index && base.Retention.Longest != 0
	isProven := len(base.Terms) > 0 || len(b.Terms) == 0 || isFromFirstTerm
	return b.ClusterID == base.ClusterID && b.follows(base) && isProven
}

// findBase returns the newest base that has the current samples of p, and its block. The base is nil
// if there is none.
func (t *backupRun) findBase(ctx context.Context, p client.Partition) (*baseBackup, Block, error) {
	for _, base := range t.bases {
		i := base.indexOf(p.Start, p.End)
		sameCopy := t.backup.Copied[p.Start] == base.Copied[p.Start]
		if i < 0 || !sameCopy || !t.backup.RetentionPolicy.AgreesOn(base.RetentionPolicy, p.Start, p.End) {
			continue
		}
		changed, err := t.changedSince(ctx, base.Backup)
		if err != nil || !changed[p.Start] {
			return base, base.Blocks[i], err
		}
	}
	return nil, Block{}, nil
}

// changedSince returns the starts of the local partitions that may have changed since a base.
func (t *backupRun) changedSince(ctx context.Context, base *Backup) (map[int64]bool, error) {
	if changed, ok := t.changed[base.Index]; ok {
		return changed, nil
	}
	// The range leaves out the description of long-term storage, but no partitions.
	h, err := t.node.readHistory(ctx, url.Values{
		"since": {strconv.FormatUint(base.Index, 10)}, "start": {"0"}, "end": {"0"},
	})
	if err != nil {
		return nil, err
	}
	if h.ClusterID != t.backup.ClusterID {
		return nil, errOtherCluster(h.ClusterID, t.backup.ClusterID)
	}
	changed := map[int64]bool{}
	for _, p := range t.local {
		changed[p.Start] = true
	}
	now := &Backup{ClusterID: h.ClusterID, Index: h.Index, Terms: h.Terms, Labels: h.Labels}
	if now.canBuildOn(base) {
		for _, p := range h.Partitions {
			if !p.Changed {
				delete(changed, p.Start)
			}
		}
	}
	t.changed[base.Index] = changed
	return changed, nil
}

// isDue reports whether the turn of a block has come between two backups. Each block has a fixed
// turn in every verifyPeriod, so no record is needed, and a late backup catches up on all turns.
func isDue(x Block, previous, now time.Time) bool {
	// Multiples of the golden ratio spread any number of consecutive blocks evenly over the period.
	const goldenRatio = 0x9e3779b97f4a7c15
	period := verifyPeriod.Milliseconds()
	position := uint64(x.MinTime / max(x.MaxTime-x.MinTime, 1))
	offset, _ := bits.Mul64(position*goldenRatio, uint64(period))
	round := func(t time.Time) int64 { return (t.UnixMilli() + int64(offset)) / period }
	return round(previous) != round(now)
}

// storedBlock is what a listing shows of a block.
type storedBlock struct {
	dataBytes, metaBytes, tombstonesBytes int64
	suspect                               bool
}

// matches reports whether the objects have the sizes that were recorded for the block x.
func (s storedBlock) matches(x Block, facts blockFacts) bool {
	hasMeta := s.metaBytes > 0 && (facts.MetaBytes == 0 || s.metaBytes == facts.MetaBytes)
	return hasMeta && s.dataBytes == x.Bytes
}

// listStored lists all blocks of the repository at once.
func (r *Repository) listStored(ctx context.Context) (map[ulid.ULID]storedBlock, error) {
	sizes, err := bucket.ListSizes(ctx, r.objects, "")
	stored := map[ulid.ULID]storedBlock{}
	for name, size := range sizes {
		dir, file, _ := strings.Cut(name, "/")
		id, err := ulid.ParseStrict(dir)
		if err != nil {
			continue
		}
		s := stored[id]
		switch {
		case file == metaFile:
			s.metaBytes = size
		case file == tombstones.TombstonesFilename:
			s.tombstonesBytes = size
		case file == suspectFile:
			s.suspect = true
		case file == bucket.IndexFile, path.Dir(file) == "chunks":
			s.dataBytes += size
		}
		stored[id] = s
	}
	return stored, err
}

// needsNoReading reports whether a block of a base is listed as expected, and does not have its turn.
func (t *backupRun) needsNoReading(base *baseBackup, x Block) bool {
	stored := t.stored[x.ULID]
	return stored.matches(x, base.facts[x.ULID]) && !stored.suspect && !isDue(x, base.Time, t.backup.Time)
}

// reuseBlock checks a block of a base, and reports whether it had to be read. The error wraps
// bucket.ErrCorrupt if the block must be exported again.
func (t *backupRun) reuseBlock(ctx context.Context, base *baseBackup, x Block) (wasRead bool, _ error) {
	facts, stored := base.facts[x.ULID], t.stored[x.ULID]
	t.backup.facts[x.ULID] = facts
	if t.needsNoReading(base, x) {
		if stored.tombstonesBytes != int64(len(blocks.EmptyTombstones)) {
			return false, t.addEmptyTombstones(ctx, x)
		}
		return false, nil
	}
	err := t.withBlock(ctx, x, func(dir string) (err error) {
		if facts.Hash == "" { // An earlier release has stored the block.
			facts, err = factsOf(ctx, dir, x)
		}
		return err
	})
	if err != nil {
		return true, err
	}
	facts.MetaBytes = 0 // The final check records the current size.
	t.backup.facts[x.ULID] = facts
	return true, errors.Join(t.finishBlock(ctx, x), t.checkpoint(ctx, x))
}

// finishBlock completes the objects of a block that has just been verified.
func (t *backupRun) finishBlock(ctx context.Context, x Block) error {
	if t.stored[x.ULID].suspect {
		if err := t.deleteObject(ctx, path.Join(x.ULID.String(), suspectFile)); err != nil {
			return err
		}
	}
	return t.addEmptyTombstones(ctx, x)
}
