// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// misplacedInterval is how often the node looks for foreign blocks among its own.
const misplacedInterval = time.Minute

// refresh returns the current sources, given the previous ones.
func (mg *Migrator) refresh(d Directory) Directory {
	w := mg.watcher
	w.observeDeletes(mg.opts.FSM.LastDelete())
	d = w.remaining(d)
	if time.Since(w.scannedAt) < scanInterval {
		return d
	}
	settled, err := w.poll(func(name string) bool { return mg.state.Sources[name] != nil && !mg.failed[name] })
	if err != nil {
		mg.failures.Inc()
		mg.logger.Warn("Cannot look for new blocks in the data directory; will retry", "err", err)
		return d
	}
	mg.arrived = append(mg.arrived, settled...)
	if len(settled) > 0 || w.hasUnsettled() || len(d.Unreadable) > 0 {
		return w.directory()
	}
	return d
}

// acceptArrivals makes the sources that have settled since the last call pending. The state must be
// loaded.
func (mg *Migrator) acceptArrivals(d Directory) {
	if len(mg.arrived) == 0 {
		return
	}
	for _, name := range mg.arrived {
		// A block that is put back gets the same treatment as a new one, instead of being ignored.
		if s := mg.watcher.sources[name]; s != nil && s.added {
			delete(mg.state.Sources, name)
		}
		delete(mg.failed, name)
		delete(mg.skipped, name)
	}
	mg.state.observeHead(d)
	mg.arrived, mg.reported = nil, nil
	mg.announce(d)
}

// forgetRemoved drops the records of added blocks that have been deleted, because a regular backfill
// would otherwise grow the state without limit. It reports whether there were any.
func (mg *Migrator) forgetRemoved() (changed bool) {
	for name, r := range mg.state.Sources {
		if r.Added && mg.watcher.sources[name] == nil {
			delete(mg.state.Sources, name)
			changed = true
		}
	}
	return changed
}

// checkTombstones returns an error if the block in dir lacks the tombstones that it claims to have.
// Only this file can be missing from a partial copy without making the block unreadable.
func checkTombstones(dir string) error {
	meta, err := blocks.ReadMeta(dir)
	if err != nil || meta.Stats.NumTombstones == 0 {
		return markPermanent(err)
	}
	if _, err := os.Stat(filepath.Join(dir, "tombstones")); errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w: the block has deleted samples, but its file tombstones is missing", imports.ErrRejected)
	}
	return nil
}

// warnAboutMisplaced reports each foreign block in the directory of the node's own blocks once.
func (mg *Migrator) warnAboutMisplaced() {
	if time.Since(mg.misplacedAt) < misplacedInterval {
		return
	}
	found := blocks.Foreign(mg.opts.Dir)
	for _, block := range found {
		if !slices.Contains(mg.misplaced, block) {
			mg.failures.Inc()
			mg.logger.Warn("Ignoring a foreign block in the directory of the node's own blocks until the next start",
				"block", block, "remedy", "move it to "+mg.opts.Dir+", or run deucalion import on it and remove it")
		}
	}
	mg.misplaced, mg.misplacedAt = found, time.Now()
}
