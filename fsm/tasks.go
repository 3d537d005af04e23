// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/fsm/usersnapshot"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage"
)

const (
	// maxRunningTasks limits the concurrent user snapshots, because each pins memtables and blocks.
	// Tombstone cleanups have the same limit but count separately, as they may wait for disk space.
	maxRunningTasks = 16
	// maxTaskResults is the number of tasks that are remembered for WaitTask.
	maxTaskResults = 1024
)

// taskRunner runs tombstone cleanups and user snapshots, which a log entry asks every node to
// perform in the background.
type taskRunner struct {
	store      *storage.Store
	snapshots  *usersnapshot.Dir
	background *backgroundGroup
	logger     *slog.Logger
	failures   prometheus.Counter

	results jobTracker[error]

	mu   sync.Mutex             // Protects open.
	open map[*job[error]]string // Running tasks: the ID for a cleanup, "" for a user snapshot.
}

// start runs work in a new goroutine and reports whether it did. It does not if the ID is already
// known, or if too many tasks are running, in which case the task fails with that error.
func (t *taskRunner) start(id string, isCleanup bool, work func(context.Context) error) bool {
	j := t.results.begin(id, maxTaskResults)
	if j == nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	sameKind := 0
	for _, cleanupID := range t.open {
		if (cleanupID != "") == isCleanup {
			sameKind++
		}
	}
	if sameKind >= maxRunningTasks {
		t.failures.Inc()
		j.finish(fmt.Errorf("%d tombstone cleanups and snapshots are already running; try again later", len(t.open)))
		return false
	}
	t.open[j] = ""
	if isCleanup {
		t.open[j] = id
	}
	t.background.run(func(ctx context.Context) {
		err := work(progress.With(ctx, &j.tracker))
		interrupted := errors.Is(err, context.Canceled) || errors.Is(err, storage.ErrClosed)
		if err != nil && !interrupted && !errors.Is(err, usersnapshot.ErrCatchingUp) {
			t.failures.Inc()
			t.logger.Error("Tombstone cleanup or user snapshot failed on this node", "id", id, "err", err)
		}
		t.mu.Lock()
		delete(t.open, j)
		t.mu.Unlock()
		j.finish(err)
	})
	return true
}

func (t *taskRunner) running() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.open)
}

// pendingCleanups returns the IDs of the unfinished tombstone cleanups. Snapshots include them so
// that they resume after a restart.
func (t *taskRunner) pendingCleanups() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	ids := slices.Sorted(maps.Values(t.open))
	return slices.Compact(slices.DeleteFunc(ids, func(id string) bool { return id == "" }))
}

func (t *taskRunner) startCleanup(id string) { t.start(id, true, t.store.Clean) }

// WaitTask waits until this node has finished a tombstone cleanup or user snapshot, and returns the
// task's error. It returns ErrUnknownTask if the entry has not been applied yet or was applied too
// long ago.
func (f *FSM) WaitTask(ctx context.Context, id string) error {
	failed, err := f.local.tasks.results.wait(ctx, id)
	return cmp.Or(err, failed)
}

func (f *FSM) applyCleanup(index uint64, id string) {
	f.local.catchUp.update(func(s *snapshot.CatchUpState) { s.LastCleanup = index })
	f.replicated.store.Freeze() // Deleted samples in the active memtable must be removed too.
	f.local.tasks.startCleanup(id)
}
