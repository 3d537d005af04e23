// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// If the source cannot send a block, the fetch downloads the other blocks, and assembles a partial
// snapshot. That is never installed, but it is the base of the fetch from the next leader, which then
// has to send only the missing time range. A node therefore catches up even if every other node has
// corrupt blocks, as long as those cover different times.

const (
	// maxLostBlocks ends a fetch whose failures are unlikely to concern single blocks.
	maxLostBlocks = 16
	// sourceProbeTimeout limits the request that checks whether the source is still reachable.
	sourceProbeTimeout = 3 * time.Second
)

// mayContinueAfter reports whether err, from the download of a block, concerns only that block.
func (f *fetch) mayContinueAfter(ctx context.Context, err error) bool {
	mayBeLocal := transport.IsFull(err) || durable.IsSystemError(err)
	if mayBeLocal || len(f.lost) >= maxLostBlocks {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, sourceProbeTimeout)
	defer cancel()
	state := f.offer.manifest.State
	return f.sourceOf(f.offer).Touch(ctx, state.Path, state.Size) == nil
}

// keepPartial assembles the snapshot without f.lost, and returns the errors of those blocks.
func (f *fetch) keepPartial(ctx context.Context, plan *snapshot.CatchUp) (failures error) {
	for id, err := range f.lost {
		plan.Lose(id)
		failures = errors.Join(failures, err)
	}
	if len(plan.Fetch) == 0 { // The base of this fetch is as good.
		return failures
	}
	if err := f.assemble(ctx, plan); err != nil {
		return errors.Join(failures, err)
	}
	f.mu.Lock()
	f.ready = nil // Its files are about to be removed.
	f.mu.Unlock()
	f.removeStagedExcept(f.offer)
	return failures
}

// newestPartial returns the index of the newest partial snapshot, or 0 if there is none.
func (f *fetch) newestPartial() (index uint64) {
	for _, id := range f.staged() {
		dir := filepath.Join(f.dir, id.String(), dataName)
		m, _ := snapshot.ReadManifest(dir) // Without a manifest, the download is no base.
		for _, b := range m.Blocks {
			if _, err := os.Stat(b.Dir(filepath.Join(dir, blocksName))); err != nil {
				index = max(index, id.index)
			}
		}
	}
	return index
}
