// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
)

// baseSnapshotStall is how long refreshBase waits for a snapshot that makes no progress.
const baseSnapshotStall = time.Minute

// maxNewerOffers limits the requests for a newer offer, because the source keeps offering a snapshot
// that a third node is fetching.
const maxNewerOffers = 3

// errOfferTooOld means that the source has taken a newer snapshot, for which less must be fetched.
var errOfferTooOld = errors.New("the offer is older than the local snapshots")

// checkOfferAge returns errOfferTooOld if a newer offer lets this node keep the intact blocks of a
// corrupt or partial snapshot. A base must not be newer than the offer, and each node takes its
// snapshots at its own times.
func (f *fetch) checkOfferAge(ctx context.Context) error {
	index := f.newestPartial()
	if len(f.candidates()) == 0 {
		index = max(index, f.store.CorruptIndex())
	}
	if index <= f.offer.Index || f.newerOffers >= maxNewerOffers {
		return nil
	}
	f.newerOffers++
	defer progress.Begin(ctx, "Waiting for a newer snapshot", 0, progress.Percent).End()
	ctx, cancel := progress.Watch(ctx, progress.StallTimeout)
	defer cancel()
	if err := f.node.RequestSnapshot(ctx, f.offer.Node, index); err != nil {
		f.logger.Warn("Failed to get a newer snapshot, so intact blocks will be fetched again", "peer", f.offer.Node, "err", err)
		return nil
	}
	return errOfferTooOld
}

// refreshBase takes a local snapshot if entries were applied since the last one, so that their
// blocks can be reused instead of fetched. A node that has just started has no such entries, but
// one that was partitioned may have many.
func (f *fetch) refreshBase(ctx context.Context) {
	index, _ := f.store.Newest()
	if applied, _ := f.node.Applied(); applied <= index {
		return
	}
	defer progress.Begin(ctx, "Saving the local state", 0, progress.Percent).End()
	ctx, cancel := progress.Watch(ctx, baseSnapshotStall)
	defer cancel()
	if err := f.node.Snapshot(ctx); err != nil {
		f.logger.Warn("Failed to take a local snapshot before catch-up; more data will be fetched", "err", err)
	}
}

// openBase opens the base of the catch-up: the newest usable local snapshot that
// is not newer than the offer. The base can be one of the node's own snapshots, one that was
// fetched but never installed, or the intact blocks of a quarantined one. openBase returns nil if
// there is none.
func (f *fetch) openBase(ctx context.Context) *snapshot.Base {
	for _, dir := range f.candidates() {
		unpin := func() error { return nil }
		id := filepath.Base(filepath.Dir(dir))
		quarantined := strings.HasSuffix(id, durable.CorruptSuffix)
		if dir == f.store.dataDir(id) && !quarantined {
			var err error
			if _, unpin, err = f.store.pin(id); err != nil {
				continue // The snapshot was reaped after it was listed.
			}
		}
		open := snapshot.OpenBase
		switch {
		case f.suspectsBase:
			open = snapshot.OpenCorruptBase
		case quarantined:
			open = readSuspects(filepath.Join(filepath.Dir(dir), suspectsName)).OpenCorruptBase
		}
		start := time.Now()
		base, err := open(ctx, dir)
		if err != nil {
			_ = unpin()
			if ctx.Err() != nil {
				return nil
			}
			f.logger.Warn("Cannot reuse local snapshot for catch-up", "dir", dir, "err", err)
			continue
		}
		for _, err := range base.BlockErrors() {
			f.logger.Warn("Cannot reuse local block for catch-up", "dir", dir, "err", err)
		}
		f.logger.Info("Verified local snapshot for reuse in catch-up",
			"dir", dir, "index", base.Index(), "duration", time.Since(start))
		f.unpin = unpin
		return base
	}
	return nil
}

// candidates returns the directories of the local snapshots that are not newer than the offer,
// newest first. At the same index, quarantined snapshots come last.
func (f *fetch) candidates() (dirs []string) {
	index := func(dir string) uint64 { return indexOf(filepath.Base(filepath.Dir(dir))) }
	for _, pattern := range []string{"*[0-9]", filepath.Join(incomingName, "*[0-9]"), "*" + durable.CorruptSuffix} {
		found, err := filepath.Glob(filepath.Join(f.store.dir, pattern, dataName))
		if err != nil {
			f.logger.Warn("Failed to list local snapshots", "err", err)
		}
		dirs = append(dirs, found...)
	}
	dirs = slices.DeleteFunc(dirs, func(dir string) bool { return index(dir) == 0 || index(dir) > f.offer.Index })
	slices.SortStableFunc(dirs, func(a, b string) int { return cmp.Compare(index(b), index(a)) })
	return dirs
}
