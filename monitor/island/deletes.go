// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// The merge must not undo a delete, even if the node was down at the time. So the store records the
// log index of the last delete that its samples reflect, and the cluster remembers the later ones
// for as long as the store exists.

// lastDeletePrefix starts the name of an empty file, which ends with that index. Unlike content, a
// name cannot be torn, so the file is safe to create without a sync that would delay alerts.
const lastDeletePrefix = "last-delete-"

func (s *store) lastDeleteFile(index uint64) string {
	return filepath.Join(s.dir, lastDeletePrefix+strconv.FormatUint(index, 10))
}

// loadLastDelete reads the record of an earlier process. A store without samples starts at the given
// index. It must be called before the store is shared.
func (s *store) loadLastDelete(current uint64) error {
	if !s.hasUnopenedSamples() {
		s.lastDelete.Store(current)
		return nil
	}
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return err // The index stays 0, so every delete applies.
	}
	for _, e := range entries {
		digits, found := strings.CutPrefix(e.Name(), lastDeletePrefix)
		index, err := strconv.ParseUint(digits, 10, 64)
		if found && err == nil {
			s.lastDelete.Store(index)
			return nil
		}
	}
	s.lacksLastDelete.Store(true)
	return nil
}

// writeLastDelete replaces the record, without a sync. All deletes up to index must be durable. Calls
// must not overlap.
func (s *store) writeLastDelete(index uint64) (changed bool, _ error) {
	name := s.lastDeleteFile(index)
	if _, err := os.Stat(name); err == nil || s.lacksLastDelete.Load() {
		return false, nil
	}
	if err := os.MkdirAll(s.dir, 0o777); err != nil {
		return false, err
	}
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return false, err
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), lastDeletePrefix) {
			return true, os.Rename(filepath.Join(s.dir, e.Name()), name)
		}
	}
	return true, os.WriteFile(name, nil, 0o666)
}

// saveLastDelete is like writeLastDelete, but durable.
func (s *store) saveLastDelete(index uint64) error {
	changed, err := s.writeLastDelete(index)
	isDurable := s.lastDeleteSynced && !changed
	if err != nil || isDurable || s.lacksLastDelete.Load() {
		return err
	}
	// The file may be from an earlier call of writeLastDelete.
	err = errors.Join(durable.SyncFile(s.lastDeleteFile(index)), durable.SyncDir(s.dir))
	s.lastDeleteSynced = err == nil
	return err
}

// holdDeletes keeps the cluster from forgetting its deletes until releaseDeletes is called. i.mu must
// be held once the Island is shared.
func (i *Island) holdDeletes() {
	if i.releaseHold == nil {
		i.releaseHold = i.opts.FSM.HoldDeletes()
	}
}

// releaseDeletes undoes holdDeletes. i.mu must be held.
func (i *Island) releaseDeletes() {
	if i.releaseHold != nil {
		i.releaseHold()
		i.releaseHold = nil
	}
}

// applyDeletes applies the cluster's new deletes to s. s.upkeep must be held.
func (i *Island) applyDeletes(s *store) (err error) {
	if s.lacksLastDelete.Load() {
		// Any delete that the node replays may be older than the samples.
		s.lastDelete.Store(i.opts.FSM.LastDelete())
		s.lacksLastDelete.Store(!i.opts.Cluster.HasCaughtUp())
		return nil
	}
	// One log entry can cause several deletes, so only entries that are fully applied count.
	applied, _ := i.opts.FSM.Applied()
	missed, complete := i.opts.FSM.DeletesAfter(s.lastDelete.Load())
	for len(missed) > 0 && missed[len(missed)-1].Index > applied {
		missed = missed[:len(missed)-1]
	}
	if len(missed) == 0 {
		return nil
	}
	for _, t := range s.db.all() {
		err = errors.Join(err, applyDeletesTo(t, missed))
	}
	if err == nil && complete && !s.hasUnopenedSamples() {
		s.lastDelete.Store(missed[len(missed)-1].Index)
	}
	return err
}

// applyDeletesTo applies those of the deletes that t does not reflect yet.
func applyDeletesTo(t tier, deletes []snapshot.Delete) error {
	after := t.state().lastDelete
	for _, logged := range deletes {
		if logged.Index <= after {
			continue
		}
		if err := applyDelete(t, logged.Payload); err != nil {
			return err
		}
		t.state().lastDelete = logged.Index
	}
	return nil
}

func applyDelete(t tier, payload []byte) error {
	decoded, err := entry.Decode(entry.KindDelete, payload, nil)
	if err != nil {
		return err
	}
	d := decoded.(entry.Delete)
	if len(d.Except) > 0 {
		return nil // Only a retention policy has exceptions, and it applies to the merge anyway.
	}
	for _, matchers := range d.Selectors {
		if err := t.Delete(context.Background(), d.Mint, d.Maxt, matchers...); err != nil {
			return err
		}
	}
	return nil
}

// setAside moves a block of a merge out of the store, because it may have deleted samples.
func (i *Island) setAside(s *store, block string) error {
	s.asideDir = cmp.Or(s.asideDir, i.dir()+"-unmerged-"+time.Now().UTC().Format("20060102T150405Z"))
	err := errors.Join(durable.SyncTree(block), durable.MkdirAll(s.asideDir, 0o777))
	if err == nil {
		err = durable.Rename(block, filepath.Join(s.asideDir, filepath.Base(block)))
	}
	if err != nil {
		return fmt.Errorf("set the unmerged samples aside: %w", err)
	}
	i.failures.Inc()
	i.logger.Error("The samples of island mode are not merged, because the cluster no longer knows all deletes that they have missed",
		"dir", s.asideDir, "remedy", "to merge them anyway, run deucalion import on the directory and repeat your deletes; then remove the directory")
	return nil
}
