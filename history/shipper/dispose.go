// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/bucket"
)

// abandonAfter is the age at which a partial upload is removed, as in Thanos.
const abandonAfter = 48 * time.Hour

// sweep calls dispose for the retired blocks and the abandoned uploads that are due.
func (l *leader) sweep(term context.Context, c bucket.Catalog) (more bool, failed error) {
	if !l.mayRetire(c) {
		return false, nil
	}
	var ids, deleted []ulid.ULID
	for _, b := range c.Retired {
		if b.Writable(l.scope) {
			ids = append(ids, b.ULID)
		}
	}
	ids = append(ids, c.Uploading...)
	slices.SortStableFunc(ids, l.compareLastFailure)
	start := time.Now()
	for _, id := range ids {
		key := blockTask{"dispose", id}
		if !l.due(key) {
			continue
		}
		wait, err := l.dispose(term, c, id)
		switch {
		case err != nil:
			failed = fmt.Errorf("block %s: %w", id, err)
			l.failedAt[id] = time.Now()
			l.delay(key, retryDelay(err))
		case wait > 0:
			l.delay(key, min(wait, probeInterval))
		default:
			deleted = append(deleted, id)
		}
		more = time.Since(start) > taskSlice
		if more {
			break
		}
	}
	if len(deleted) == 0 {
		return more, failed
	}
	err := l.update(term, func(e *edit) error {
		for _, id := range deleted {
			b := e.block(id)
			retired := b != nil && b.Proof != 0
			if retired {
				e.remove(id)
			}
			kv.HistoryUploading.Delete(&e.changes, id.String())
			delete(l.listing.seen, id)
			delete(l.failedAt, id)
		}
		return nil
	})
	return more && err == nil, errors.Join(failed, err)
}

// dispose is the only function that marks or deletes a block in long-term storage. It acts on a
// retired block whose proof still holds, or on a partial upload whose intent the cluster recorded.
// It returns how long to wait before the next call, or 0 once nothing is left to do.
func (l *leader) dispose(ctx context.Context, c bucket.Catalog, id ulid.ULID) (wait time.Duration, err error) {
	b, listed := c.Find(id)
	if !listed {
		wait, abandoned, err := l.abandoned(ctx, id)
		if !abandoned {
			return wait, err
		}
		return 0, bucket.Delete(ctx, l.store, id, false)
	}
	retired := b.Proof != 0
	if !retired || !b.Writable(l.scope) {
		return 0, nil // The upload succeeded, and only its intent remains to be removed.
	}
	mark, err := bucket.ReadMark(ctx, l.store, id)
	if err != nil {
		return 0, err
	}
	markHasProof := mark != nil && mark.Valid() && mark.Proof != nil
	markedByUs := markHasProof && slices.Contains(c.Clusters, mark.Proof.Cluster)
	delay := c.Expiry.State().DeletionDelay()
	if markedByUs {
		deletableAt := time.Unix(mark.DeletionTime, 0).Add(delay)
		wait = deletableAt.Sub(now(l.opts.Cluster))
		if wait > 0 {
			return wait, nil
		}
	}
	m, err := bucket.ReadMeta(ctx, l.store, id)
	if err != nil {
		return 0, err
	}
	// Always finish a deletion that has begun, because the remaining objects are useless.
	deletionBegun := markedByUs && m == nil && !b.Readable()
	if !deletionBegun {
		holds, err := l.proofHolds(ctx, c, b, markedByUs)
		if !holds {
			return listInterval, err
		}
	}
	if !markedByUs {
		return delay, l.mark(ctx, c, b, m)
	}
	keepMark := b.Proof == bucket.Deleted // See bucket.Emptied.
	if err := bucket.Delete(ctx, l.store, id, keepMark); err != nil {
		return 0, err
	}
	l.opts.Logger.Info("Deleted block from object storage", "block", id, "reason", b.Proof)
	return 0, nil
}

// abandoned reports whether an upload of this cluster was never completed and will not be resumed.
func (l *leader) abandoned(ctx context.Context, id ulid.ULID) (wait time.Duration, abandoned bool, err error) {
	abandonedAt := id.Timestamp().Add(abandonAfter)
	wait = abandonedAt.Sub(now(l.opts.Cluster))
	if wait > 0 {
		return wait, false, nil
	}
	// Only an intent with the current scope permits a deletion. A clone of the cluster that has
	// other labels has a copy of the intent, but does not own the upload.
	scope, found, err := kv.HistoryUploading.Get(l.opts.FSM, id.String())
	ownsUpload := found && err == nil && bucket.Scope(scope) == l.scope
	if !ownsUpload {
		return 0, false, nil
	}
	m, err := bucket.ReadMeta(ctx, l.store, id)
	incomplete := m == nil && err == nil
	return 0, incomplete, err
}

// proofHolds checks the proof of a retired block again. With final, the successor of a superseded
// block is examined in the bucket instead of in the catalog, and an expired block must be outside
// every retention of the undo window.
func (l *leader) proofHolds(ctx context.Context, c bucket.Catalog, b bucket.Block, final bool) (bool, error) {
	switch b.Proof {
	case bucket.Deleted:
		return true, nil
	case bucket.Expired:
		undoHorizon := now(l.opts.Cluster).Add(-c.Expiry.State().KeptInBucket()).UnixMilli()
		keptForUndo := final && b.MaxTime > undoHorizon
		return beyondRetention(b, expiryHorizon(l.opts)) && !keptForUndo, nil
	case bucket.Superseded:
		successors := partsOf(c, b.ULID)
		successor, listed := c.Find(b.Successor)
		if listed {
			successors = append(successors, successor)
		}
		return l.intact(ctx, successors, final)
	}
	return false, nil
}

// intact reports whether each block is readable, or was itself retired with a proof of its own.
func (l *leader) intact(ctx context.Context, blocks []bucket.Block, examine bool) (bool, error) {
	for _, b := range blocks {
		switch {
		case b.Proof != 0:
		case !b.Readable():
			return false, nil
		case examine:
			if err := bucket.CheckSizes(ctx, l.store, b.ULID, b.Sizes); err != nil {
				return false, err
			}
		}
	}
	return true, nil
}

// mark writes the deletion mark of a block, which starts its deletion delay. m is nil if the block
// has lost its meta.json.
func (l *leader) mark(ctx context.Context, c bucket.Catalog, b bucket.Block, m *bucket.Meta) error {
	// Use the later of the local and the cluster's time, so that a slow clock cannot shorten the
	// delay.
	_, later := l.opts.Cluster.Clock.Newest()
	mark := bucket.DeletionMark{
		ID: b.ULID, DeletionTime: later.Add(-peers.MaxAhead).Unix(), Details: b.Proof.String(),
		Proof: &bucket.Proof{Cluster: l.opts.FSM.Settings().ClusterID, Reason: b.Proof.String()},
	}
	switch b.Proof {
	case bucket.Superseded:
		mark.Details = "superseded by block " + b.Successor.String()
	case bucket.Deleted:
		mark.Details = bucket.Emptied
		if m != nil {
			mark.Proof.Sources = m.Sources()
		}
		mark.Proof.Origin = originOfEmptied(c, b, m, originOf(l.opts.FSM))
	}
	delete(l.listing.seen, b.ULID) // If the block is revived, the next listing must see the mark.
	return bucket.WriteMark(ctx, l.store, mark)
}
