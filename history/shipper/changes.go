// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/bucket"
)

const (
	// pruneMasksAbove is the number of masks above which the masks that no block needs are dropped.
	pruneMasksAbove = 1024
	// maxMasks limits the number of masks. Further deletes queue up until FSM.ChangesFull rejects
	// them.
	maxMasks = 16384
)

// initialize creates the catalog's state on first use, and records the new cluster ID after a
// forced recovery. In a clone, it first disowns the blocks of the original.
func (l *leader) initialize(term context.Context) error {
	id := l.opts.FSM.Settings().ClusterID
	if c, err := l.catalog.Get(); err != nil || slices.Contains(c.Clusters, id) && !l.uncertain {
		return err
	}
	return l.update(term, func(e *edit) error {
		if hasCatalogOfOriginal(e.base, id) {
			oldest, _ := l.opts.FSM.StartTime() // StartTime never fails.
			e.disown(oldest)
			e.state.Created = time.Now().UnixMilli()
		}
		if !slices.Contains(e.state.Clusters, id) {
			e.state.Clusters = append(slices.Clone(e.state.Clusters), id)
		}
		if e.state.Created != 0 {
			return nil
		}
		e.state.Created = time.Now().UnixMilli()
		e.state.Upgraded = e.hasUnownedCatalog(l.opts.FSM)
		if !kv.HistoryKept.Exists(l.opts.FSM) {
			kv.HistoryKept.Set(&e.changes, e.base.Cutoff)
		}
		return nil
	})
}

// foldChanges turns the deletes that the FSM has recorded into masks, and the imports into dirty
// ranges.
func (l *leader) foldChanges(term context.Context, c bucket.Catalog) (bool, error) {
	if len(c.Changes) == 0 {
		return false, nil
	}
	return false, l.update(term, func(e *edit) error {
		masks := e.pruneMasks()
		for _, x := range e.base.Changes {
			if len(x.Selectors) == 0 {
				e.markDirty(x.Mint, x.Maxt)
				kv.HistoryChanges.Delete(&e.changes, kv.HexID(x.Index))
				continue
			}
			if len(masks) >= maxMasks {
				continue
			}
			m := l.maskOf(e.blocks, x)
			masks = append(e.dropMasks(masks, m.Covers), m)
			bucket.SetMask(&e.changes, m)
			kv.HistoryChanges.Delete(&e.changes, kv.HexID(x.Index))
		}
		return nil
	})
}

// maskOf returns the mask for a delete, limited to the samples that could exist when the delete was
// made. A delete without an end time would otherwise hide everything that a Thanos sidecar uploads
// later.
func (l *leader) maskOf(blocks []bucket.Block, x fsm.Change) bucket.Mask {
	m := bucket.Mask{Change: x, Time: time.Now().UnixMilli(), Scope: l.scope}
	var newest int64
	for _, b := range blocks {
		// Log entries have no timestamp, but a block that reflects the delete was written after it.
		if b.Owner == bucket.Own && b.Index >= x.Index && b.Written > 0 {
			m.Time = min(m.Time, b.Written)
		}
		if b.Predates(x) {
			newest = max(newest, b.MaxTime)
		}
	}
	m.Maxt = min(m.Maxt, max(newest, m.Time))
	return m
}

// pruneMasks drops unneeded masks if there are too many, and returns the remaining ones. A mask is
// kept while any block that predates it exists. It is also kept for the deletion delay, during which
// an upload that began before the delete may still appear.
func (e *edit) pruneMasks() []bucket.Mask {
	masks := slices.Clone(e.base.Masks)
	if len(masks) <= pruneMasksAbove {
		return masks
	}
	return e.dropMasks(masks, e.isUnneeded)
}

func (e *edit) isUnneeded(m bucket.Mask) bool {
	needsMask := func(b bucket.Block) bool { return b.Predates(m.Change) }
	return e.pastDeletionDelay(m) && !slices.ContainsFunc(e.blocks, needsMask)
}

// overlapsGap reports whether m may apply to an excluded block that may yet be put into service.
func (e *edit) overlapsGap(m bucket.Mask) bool {
	return slices.ContainsFunc(e.state.Gaps, func(g bucket.Gap) bool { return !g.Downsampled && g.From <= m.Maxt && m.Mint < g.To })
}

// eraseMasks drops the unneeded masks of the deletes that a tombstone cleanup has erased, because a
// selector can name a leaked value. It must follow a listing, so that e has every block.
func (e *edit) eraseMasks(f *fsm.FSM) {
	// Blocks that are left out because of their labels may yet be put into service.
	if len(e.state.ExtraLabels) > 0 {
		return
	}
	erased, _, _ := kv.ErasedDeletes.Get(f)
	remaining := e.dropMasks(slices.Clone(e.base.Masks), func(m bucket.Mask) bool {
		return m.Index <= erased && e.isUnneeded(m) && !e.overlapsGap(m)
	})
	if len(remaining) < len(e.base.Masks) { // The nodes' snapshots and logs have the masks too.
		applied, _ := f.Applied()
		kv.LastErasure.Set(&e.changes, applied+1)
	}
}

func (e *edit) pastDeletionDelay(m bucket.Mask) bool {
	return time.Since(time.UnixMilli(m.Time)) > e.base.Expiry.State().DeletionDelay()
}

// expireMasks drops the masks whose time range is before the horizon of the bucket's retention, once
// no block is left in that range that a longer retention could bring back.
func (e *edit) expireMasks(horizon int64) {
	e.dropMasks(slices.Clone(e.base.Masks), func(m bucket.Mask) bool {
		expired := m.Maxt < horizon
		if !expired || !e.pastDeletionDelay(m) {
			return false
		}
		hasBlock := slices.ContainsFunc(e.blocks, func(b bucket.Block) bool { return b.Overlaps(m.Mint, m.Maxt) })
		return !hasBlock && !e.overlapsGap(m)
	})
}

func (e *edit) dropMasks(masks []bucket.Mask, drop func(bucket.Mask) bool) []bucket.Mask {
	return slices.DeleteFunc(masks, func(m bucket.Mask) bool {
		if !drop(m) {
			return false
		}
		bucket.DeleteMask(&e.changes, m)
		return true
	})
}
