// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

// Up to 0.2.0, a cluster treated every block with its labels as its own. It skipped the upload of
// ranges for which such a block existed, and marked blocks for deletion without having read them.
// This file upgrades the catalog of such a cluster and reviews its deletion marks, which are called
// unproven because they carry no proof. The stored catalog alone decides whether that is due.

// hasUnownedCatalog reports whether a catalog that has no state yet dates from 0.2.0 or earlier.
func (e *edit) hasUnownedCatalog(f *fsm.FSM) bool {
	return kv.HistoryBlocks.Exists(f) || e.until != 0
}

// restoreLineage gives a catalog entry the precedence in its meta.json. Entries lack it if they were
// written while the cluster still had a node of 0.4.0 or earlier.
func restoreLineage(b *bucket.Block, m *bucket.Meta) {
	if m != nil && b.Lineage == (bucket.Lineage{}) {
		b.Lineage = m.Precedence()
	}
}

// upgradeCatalog classifies the blocks that an earlier version listed. At the first listing, it
// also turns the deletes that the earlier version completed into masks, and schedules the upload of
// the ranges that it skipped.
func (l *leader) upgradeCatalog(r *review) error {
	var finished []fsm.Change
	if !r.state.Listed {
		deletes, complete, keys, err := l.opts.FSM.PastDeletes()
		if err != nil {
			return err
		}
		deletions := map[string][]byte{}
		for _, key := range keys {
			deletions[key] = nil
		}
		kv.History.SetEncoded(&r.changes, deletions)
		r.state.AllDeletesKnown = complete
		finished = slices.DeleteFunc(deletes, func(x fsm.Change) bool {
			return slices.ContainsFunc(r.base.Masks, func(m bucket.Mask) bool { return m.Index <= x.Index }) ||
				slices.ContainsFunc(r.base.Changes, func(c fsm.Change) bool { return c.Index == x.Index })
		})
	}
	for i, b := range r.blocks {
		if b.Owner != bucket.Unclassified {
			continue
		}
		if r.blocks[i] = r.classifyListed(b); len(finished) > 0 {
			r.blocks[i].Checked = finished[len(finished)-1].Index
		}
	}
	if len(finished) > 0 {
		// Include the replaced blocks, because they bound the time of a delete more tightly than
		// blocks that were compacted later.
		blocks := slices.Clone(r.blocks)
		for _, o := range r.seen {
			if o.meta != nil && o.marked() {
				if b, _ := r.classify(o.meta); b.Owner == bucket.Own {
					blocks = append(blocks, b)
				}
			}
		}
		for _, x := range finished {
			bucket.SetMask(&r.changes, l.maskOf(blocks, x))
		}
	}
	if r.state.AwaitsUpgrade() {
		r.markSkipped(l.opts.FSM.Storage().Partitions(0))
	}
	return nil
}

// classifyListed determines the owner of a block that an earlier version listed. A block does not
// count as adopted just because it was listed.
func (r *review) classifyListed(old bucket.Block) bucket.Block {
	if o := r.seen[old.ULID]; o != nil && o.meta != nil {
		// noLongerForeign later drops the blocks that the cluster does not read.
		b, _ := r.classify(o.meta)
		b.Sizes, b.Checked = old.Sizes, old.Checked
		return b
	} else if !o.conclusive() {
		return old
	}
	// Only the cluster's own blocks were listed with a log index.
	old.Owner, old.Scope = bucket.Foreign, r.scope
	if old.Index > 0 {
		old.Owner, old.Mirror = bucket.Own, !old.Imported
	}
	return old
}

// markSkipped schedules the upload of the local partitions that none of the cluster's blocks holds.
func (r *review) markSkipped(partitions map[int64]bool) {
	for p := range partitions {
		from, to := p*compaction.Partition, (p+1)*compaction.Partition
		if !slices.ContainsFunc(r.blocks, func(b bucket.Block) bool { return b.Mirror && b.MinTime <= from && to <= b.MaxTime }) {
			r.markDirty(from, to-1)
		}
	}
}

// markedBeforeUpgrade reports whether this cluster wrote a deletion mark while it ran an earlier
// version.
func (r *review) markedBeforeUpgrade(m *bucket.DeletionMark) bool {
	if !m.Unproven() || !r.state.Upgraded || time.Unix(m.DeletionTime, 0).After(time.UnixMilli(r.state.Created).Add(time.Minute)) {
		return false
	}
	successor, _ := m.Replacement()
	if o := r.seen[successor]; o != nil && o.meta != nil && o.meta.Origin() != nil {
		return r.hasClusterID(o.meta.Origin().Cluster)
	}
	return true
}

// overruled reports whether a marked block can be queried without resurrecting deleted samples.
// That is the case if the block was only marked as expired, or if the masks include every delete
// for which it may have been replaced.
func (r *review) overruled(m *bucket.DeletionMark) bool {
	return m.UnprovenExpiry() || r.state.AllDeletesKnown && r.markedBeforeUpgrade(m)
}

// compareDisputed compares one block that has an unproven deletion mark with the blocks in the
// catalog. Samples that only the marked block has were either deleted on purpose or lost, and only
// an operator can decide which.
func (l *leader) compareDisputed(term context.Context, c bucket.Catalog) (more bool, err error) {
	i := slices.IndexFunc(l.listing.disputed, func(b bucket.Block) bool { return l.due(blockTask{"compare", b.ULID}) })
	if i < 0 {
		return false, nil
	}
	b := l.listing.disputed[i]
	redundant, err := l.opts.Samples.Store.Contains(term, c, b)
	if err != nil {
		l.delay(blockTask{"compare", b.ULID}, listInterval)
		return true, fmt.Errorf("block %s: %w", b.ULID, err)
	}
	err = l.update(term, func(e *edit) error {
		e.state.Gaps = slices.DeleteFunc(slices.Clone(e.state.Gaps), func(g bucket.Gap) bool { return g.ULID == b.ULID })
		gap := gapOf(b)
		switch gap.Disputed = true; {
		case e.block(b.ULID) != nil: // The block was adopted during the comparison.
		case redundant:
			e.state.Redundant = append(slices.Clone(e.state.Redundant), b.ULID)
		default:
			e.state.Gaps = append(e.state.Gaps, gap)
		}
		return nil
	})
	if err != nil {
		return false, err
	}
	l.listing.disputed = slices.Delete(l.listing.disputed, i, i+1)
	if !redundant {
		l.opts.Logger.Error("An earlier version marked a block for deletion, but no other block has all its samples. "+
			"Run `deucalion bucket adopt --block` to keep it, or remove it from the bucket if its samples were deleted on purpose",
			"block", b.ULID, "from", timeutil.FormatMillis(b.MinTime), "to", timeutil.FormatMillis(b.MaxTime))
	}
	return true, nil
}
