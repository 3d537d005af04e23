// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshots

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// freshBaseWait bounds the snapshot that is taken to have a newer base.
const freshBaseWait = time.Minute

// freshBase makes a snapshot of what this node has applied since its last one, so that all of it can be kept. A node
// that has just started has applied nothing; one that was cut off may have gone on for a while before.
func (f *fetch) freshBase(ctx context.Context) {
	index, _ := f.store.Newest()
	if applied, _ := f.node.Applied(); applied <= index {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, freshBaseWait)
	defer cancel()
	if err := f.node.Snapshot(ctx); err != nil {
		f.logger.Warn("No snapshot of this node's state before the catch-up, more is fetched", "err", err)
	}
}

// openBase finds the newest usable snapshot on this disk that is not newer than the offer: this node's own, one that
// was fetched and never installed, or one that was set aside as damaged, less what is damaged in it. nil if there is
// none. Reads all of its bytes.
func (f *fetch) openBase(ctx context.Context) *snapshot.Base {
	for _, dir := range f.candidates() {
		unpin := func() error { return nil }
		if id := filepath.Base(filepath.Dir(dir)); dir == f.store.dataDir(id) && !strings.HasSuffix(id, durable.DamagedSuffix) {
			var err error
			if _, unpin, err = f.store.pin(id); err != nil {
				continue // reaped meanwhile
			}
		}
		start := time.Now()
		base, err := snapshot.OpenBase(ctx, dir)
		if err != nil {
			_ = unpin()
			if ctx.Err() != nil {
				return nil
			}
			f.logger.Warn("A snapshot on this disk cannot be used for the catch-up", "dir", dir, "err", err)
			continue
		}
		for _, err := range base.Damaged() {
			f.logger.Warn("A block on this disk cannot be used for the catch-up", "dir", dir, "err", err)
		}
		f.logger.Info("Checked a snapshot on this disk for the catch-up", "dir", dir, "index", base.Index(), "duration", time.Since(start))
		f.unpin = unpin
		return base
	}
	return nil
}

// candidates are the directories of snapshots that are not newer than the offer, newest first; of two with one index the one that
// is not known to be damaged.
func (f *fetch) candidates() (dirs []string) {
	index := func(dir string) uint64 { return indexOf(filepath.Base(filepath.Dir(dir))) }
	for _, pattern := range []string{"*[0-9]", filepath.Join(incomingName, "*[0-9]"), "*" + durable.DamagedSuffix} {
		found, err := filepath.Glob(filepath.Join(f.store.dir, pattern, dataName))
		if err != nil {
			f.logger.Warn("Cannot look for snapshots on this disk", "err", err)
		}
		dirs = append(dirs, found...)
	}
	dirs = slices.DeleteFunc(dirs, func(dir string) bool { return index(dir) == 0 || index(dir) > f.offer.Index })
	slices.SortStableFunc(dirs, func(a, b string) int { return cmp.Compare(index(b), index(a)) })
	return dirs
}
