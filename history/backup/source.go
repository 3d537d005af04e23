// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/history/shipper"
)

// blockRange is the time range of a block that a restore imports.
type blockRange struct {
	block      Block
	longTerm   bool  // The block is from long-term storage, not from the backup.
	mint, maxt int64 // Both inclusive.
	// entry is the catalog entry of a block from long-term storage.
	entry bucket.Block
	// served reports that the target serves the block, which is read only for its precedence in a merge.
	served bool
	// digest is set once the range is staged. See stager.stage.
	digest fsm.DigestRange
}

func fullRange(x Block, longTerm bool) blockRange {
	return blockRange{block: x, longTerm: longTerm, mint: x.MinTime, maxt: x.MaxTime - 1}
}

func (p blockRange) whole() bool { return p.mint == p.block.MinTime && p.maxt == p.block.MaxTime-1 }

func (p blockRange) bounds() (mint, maxt int64) { return p.mint, p.maxt }

func (p blockRange) clip(mint, maxt int64) blockRange {
	p.mint, p.maxt = max(p.mint, mint), min(p.maxt, maxt)
	return p
}

// restoreSource finds the data of the source cluster: its backup, its blocks in long-term storage
// (locate.go), and the deletes that apply to them (longterm.go, later_deletes.go). It does not change
// once the restore has its plan.
type restoreSource struct {
	opts   *Restore
	repo   *Repository
	target *restoreTarget // Its labels and its bucket file help to find the source.
	report *restoreReport

	backup *Backup       // Nil if the source cluster has no backup.
	labels labels.Labels // The external labels of the source cluster.

	longTerm       location
	tried          []string       // The places in which long-term storage was sought.
	references     []bucket.Block // See referencesOf.
	kept           int64          // See keptFrom.
	earlier, later bucket.Catalog // The deletes before and after the backup.
	// hasRecordedDeletes reports that later has the deletes of an owner record outside of longTerm.
	hasRecordedDeletes bool
}

// catalog returns the blocks to restore from long-term storage, and the deletes to apply.
func (s *restoreSource) catalog() bucket.Catalog { return s.longTerm.recovered.Catalog }

// meta returns the meta.json of a block in long-term storage, or nil if it has none.
func (s *restoreSource) meta(id ulid.ULID) *bucket.Meta { return s.longTerm.metas[id] }

// recordedDigest returns the digest that the manifest has for p. Its hash is empty if there is none.
func (s *restoreSource) recordedDigest(p blockRange) fsm.DigestRange {
	if p.longTerm || !p.whole() {
		return fsm.DigestRange{}
	}
	return s.backup.facts[p.block.ULID].digest(p.block)
}

// hasRecord reports whether long-term storage has the owner record of the source cluster.
func (s *restoreSource) hasRecord() bool { return s.longTerm.recovered.HasRecord }

// choose selects the backup, if any, and the block ranges from the same cluster's long-term
// storage.
func (s *restoreSource) choose(ctx context.Context) (b *Backup, longTerm []blockRange, err error) {
	tooDeep, err := IsFolder(ctx, s.repo.root)
	if err != nil {
		return nil, nil, err
	}
	if tooDeep {
		return nil, nil, errors.New("--from is the backup/ folder of a backup location; pass its parent")
	}
	contents, err := s.readContents(ctx, s.longTerm.from)
	if err != nil {
		return nil, nil, err
	}
	sel := Selector{Name: s.opts.Name, ClusterID: s.opts.ClusterID, Labels: s.opts.Labels}
	var want labels.Labels
	if sel.Name != "" {
		b, err = s.repo.named(ctx, sel)
	} else {
		b, want, err = s.chooseCluster(ctx, sel, s.target.state, contents.Whole)
	}
	if err != nil {
		return nil, nil, err
	}
	if b != nil {
		want = labels.FromMap(b.Labels)
	}
	s.backup, s.labels = b, want
	if s.opts.OnlyRuleGroups {
		return b, nil, nil
	}
	longTerm, err = s.longTermRanges(ctx, contents)
	return b, longTerm, err
}

// chooseCluster returns the newest backup of the source cluster, or only its external labels if it
// has no backup. If the source cluster is ambiguous, it fails rather than guess, because a restore
// cannot be undone.
func (s *restoreSource) chooseCluster(ctx context.Context, sel Selector, target *client.History, longTerm []*bucket.Meta) (b *Backup, ls labels.Labels, err error) {
	l, err := s.repo.List(ctx)
	if err != nil {
		return nil, ls, err
	}
	explicit := sel.ClusterID != "" || !sel.Labels.IsEmpty()
	if !explicit && hasPredecessor(target, l.Backups, longTerm) {
		sel.Labels = labels.FromMap(target.Labels)
	}

	var readableSince time.Time
	switch newest := l.newest(sel); {
	case len(newest) > 1:
		return nil, ls, errAmbiguous(newest)
	case len(newest) == 1:
		b, ls = newest[0], labels.FromMap(newest[0].Labels)
		// If the target itself made this backup, any unreadable manifest may belong to the lost
		// cluster.
		if b.ClusterID != target.ClusterID || sel.ClusterID != "" {
			readableSince = b.Time
		}
	case sel.ClusterID != "":
		err = fmt.Errorf("%w for cluster %s%s", errNoBackup, sel.ClusterID, l.describe())
	default:
		if ls, err = chooseLabels(longTerm, sel.Labels, target.ReplicaLabels); err != nil {
			err = fmt.Errorf("%w%s", err, l.describe())
		}
	}
	if err := cmp.Or(s.repo.checkUnreadable(l, readableSince), err); err != nil {
		return nil, ls, err
	}
	if !explicit && conflicts(ls, target.Labels) {
		return nil, ls, fmt.Errorf("the target cluster has the external labels %s, but the source has only data of %s; to restore it anyway, pass %s",
			labels.FromMap(target.Labels), ls, labelFlags(ls))
	}
	if b != nil {
		// Read the manifest again, because List omits exemplars and metadata.
		b, err = readManifest(ctx, s.repo.objects, b.Name())
	}
	return b, ls, err
}

// hasPredecessor reports whether another cluster with the target's external labels has left a
// backup or a block. The target's own data does not count: a replacement cluster may already have
// backed itself up.
func hasPredecessor(target *client.History, backups []*Backup, longTerm []*bucket.Meta) bool {
	return slices.ContainsFunc(backups, func(b *Backup) bool {
		return maps.Equal(b.Labels, target.Labels) && b.ClusterID != target.ClusterID
	}) || slices.ContainsFunc(longTerm, func(m *bucket.Meta) bool {
		origin := m.Thanos.Extensions.Origin
		return shipper.Matches(m, labels.FromMap(target.Labels), target.ReplicaLabels) &&
			(origin == nil || origin.Cluster != target.ClusterID)
	})
}

// chooseLabels returns the external labels of the long-term storage to restore: want if any block
// matches it, or the only label set in the bucket if want is empty.
func chooseLabels(longTerm []*bucket.Meta, want labels.Labels, replicaLabels []string) (labels.Labels, error) {
	inBucket := map[string]labels.Labels{}
	for _, m := range longTerm {
		ls := labels.FromMap(m.Thanos.Labels)
		inBucket[ls.String()] = ls
	}
	names := slices.Sorted(maps.Keys(inBucket))
	found := slices.ContainsFunc(longTerm, func(m *bucket.Meta) bool { return shipper.Matches(m, want, replicaLabels) })
	switch {
	case !want.IsEmpty() && found:
		return want, nil
	case len(names) == 0 && want.IsEmpty():
		return want, errors.New("found neither a backup nor a block; check --from")
	case len(names) == 0:
		return want, fmt.Errorf("found neither a backup nor a block with the external labels %s", want)
	case !want.IsEmpty():
		return want, fmt.Errorf("found neither a backup nor a block with the external labels %s, only blocks of %s",
			want, strings.Join(names, ", "))
	case len(names) > 1:
		return want, fmt.Errorf("found blocks of several clusters; choose one with --external-label: %s", strings.Join(names, ", "))
	}
	return inBucket[names[0]], nil
}

// conflicts reports whether a label has different values in the two sets.
func conflicts(source labels.Labels, target map[string]string) bool {
	for name, value := range target {
		if source.Has(name) && source.Get(name) != value {
			return true
		}
	}
	return false
}

func labelFlags(ls labels.Labels) string {
	var flags []string
	ls.Range(func(l labels.Label) { flags = append(flags, fmt.Sprintf("--external-label=%s=%s", l.Name, l.Value)) })
	return strings.Join(flags, " ")
}
