// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

// edit is a change to the catalog that is committed as one log entry.
type edit struct {
	base   bucket.Catalog
	blocks []bucket.Block // Both queried and retired blocks.
	state  bucket.State
	until  int64
	// Writes to keys other than the block lists, the state and the upload position.
	changes kv.Changes
}

func newEdit(c bucket.Catalog, until int64) *edit {
	return &edit{base: c, blocks: slices.Concat(c.Blocks, c.Retired), state: c.State, until: until}
}

// block returns a pointer through which a block can be modified, or nil if there is no such block.
func (e *edit) block(id ulid.ULID) *bucket.Block {
	if i := slices.IndexFunc(e.blocks, func(b bucket.Block) bool { return b.ULID == id }); i >= 0 {
		return &e.blocks[i]
	}
	return nil
}

func (e *edit) remove(id ulid.ULID) {
	e.blocks = slices.DeleteFunc(e.blocks, func(b bucket.Block) bool { return b.ULID == id })
}

// replace retires the old blocks in favor of b, which is nil if all of their samples were deleted.
func (e *edit) replace(old []bucket.Block, b *bucket.Block) {
	for _, x := range old {
		retired := e.block(x.ULID)
		if retired == nil {
			continue
		}
		if b == nil {
			retired.Proof = bucket.Deleted
		} else {
			retired.Proof, retired.Successor = bucket.Superseded, b.ULID
		}
	}
	if b != nil {
		e.remove(b.ULID)
		e.blocks = append(e.blocks, *b)
		kv.HistoryUploading.Delete(&e.changes, b.ULID.String())
	}
}

// markDirty schedules the local samples in [mint, maxt] to be uploaded again.
func (e *edit) markDirty(mint, maxt int64) {
	if mint, maxt = max(mint, e.base.Cutoff), min(maxt, e.until-1); mint <= maxt {
		e.state.Dirty = e.state.Dirty.Add(bucket.Range{
			From: floor(mint, compaction.Partition), To: floor(maxt, compaction.Partition) + compaction.Partition,
		})
	}
}

// setHealth records the result of a check. If one of the cluster's own blocks has become
// unreadable, setHealth schedules its repair from the local samples that still exist.
func (e *edit) setHealth(b *bucket.Block, h bucket.Health) {
	wasReadable := b.Readable()
	b.Health = h
	becameUnreadable := wasReadable && !b.Readable()
	ownInService := b.Owner == bucket.Own && b.Proof == 0
	if becameUnreadable && ownInService {
		e.markDirty(b.MinTime, b.MaxTime-1)
	}
}

// update applies change to the current catalog and commits the result, unless nothing changed.
func (l *leader) update(term context.Context, change func(*edit) error) error {
	// Each entry replaces entire block lists, so it must be based on the outcome of all earlier
	// entries. If the last commit failed and may still be applied, wait for it with a write that
	// changes nothing.
	if l.uncertain {
		var barrier kv.Changes
		kv.UploadBarrier.Delete(&barrier)
		if err := put(term, l.writer, l.term, barrier); err != nil {
			return err
		}
		l.uncertain = false
	}
	c, err := l.catalog.Get()
	if err != nil {
		return err
	}
	// This commit merges the added blocks into the lists. Force a listing, because an adopted block
	// may have a deletion mark that must be removed.
	if len(c.Added) > 0 {
		l.listing.at = time.Time{}
	}
	e := newEdit(c, UploadPosition(l.opts.FSM))
	if err := change(e); err != nil {
		return err
	}
	bucket.SetBlocks(&e.changes, c, e.blocks)
	bucket.SetState(&e.changes, e.state)
	kv.UploadPosition.Set(&e.changes, e.until)
	e.changes.DropUnchanged(l.opts.FSM)
	if e.changes.Empty() {
		return nil
	}
	err = put(term, l.writer, l.term, e.changes)
	l.uncertain = err != nil
	return err
}

// put commits changes. Unless term is kv.Unfenced, the write fails once another leader has taken
// over.
func put(ctx context.Context, w kv.Writer, term uint64, changes kv.Changes) error {
	if err := w.Put(ctx, term, changes); err != nil {
		return fmt.Errorf("update the bucket catalog: %w", err)
	}
	return nil
}

// floor rounds a time down to a multiple of step.
func floor(t, step int64) int64 { return compaction.Window(t, step) * step }
