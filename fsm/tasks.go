// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage"
)

const (
	// maxRunningTasks bounds the cleans and user snapshots under way: each of the
	// latter holds memtables and links of blocks.
	maxRunningTasks = 16
	// taskMemory is how many finished tasks are remembered for WaitTask.
	taskMemory = 1024
)

var snapshotName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$`)

func validName(s string) bool {
	return snapshotName.MatchString(s) && !strings.HasSuffix(s, durable.TmpSuffix)
}

// tasks runs what an entry asks each node to do in its own time.
type tasks struct {
	f        *FSM
	made     *madeSnapshots
	outcomes outcomes[error]

	mu   sync.Mutex             // protects the following
	open map[*job[error]]string // the ids of cleans, "" for user snapshots
}

// start runs work on a goroutine of its own, once for an id. It returns false
// if it does not: for an id that is known, or when too many tasks are under way,
// which then is the task's error.
func (t *tasks) start(id string, clean bool, work func(context.Context) error) bool {
	j := t.outcomes.begin(id, taskMemory)
	if j == nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.open) >= maxRunningTasks {
		t.f.m.taskFailures.Inc()
		j.end(fmt.Errorf("%d cleans and snapshots are under way already; try again later", len(t.open)))
		return false
	}
	t.open[j] = ""
	if clean {
		t.open[j] = id
	}
	t.f.background.Go(func() {
		err := work(t.f.ctx)
		if err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, storage.ErrClosed) {
			t.f.m.taskFailures.Inc()
			t.f.log.Error("A clean or user snapshot failed on this node", "id", id, "err", err)
		}
		t.mu.Lock()
		delete(t.open, j)
		t.mu.Unlock()
		j.end(err)
	})
	return true
}

func (t *tasks) running() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.open)
}

// pendingCleans lists the cleans that are not finished; a snapshot carries them,
// so that a restart does not forget them.
func (t *tasks) pendingCleans() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	ids := slices.Sorted(maps.Values(t.open))
	return slices.Compact(slices.DeleteFunc(ids, func(id string) bool { return id == "" }))
}

func (t *tasks) clean(id string) {
	t.start(id, true, func(ctx context.Context) error { return t.f.store.Clean(ctx) })
}

// userSnapshot takes hold of the state now and writes it in the background. One
// that was made already (the log is replayed) is left as it is: it has the same
// content, or somebody has moved or removed it.
func (t *tasks) userSnapshot(s entry.UserSnapshot) {
	dst := filepath.Join(t.f.opts.Dir, "snapshots", s.Name)
	var snap *storage.Snapshot
	var err error
	switch {
	case t.made.has(s.Name):
	case t.f.store.LowDisk():
		err = ErrLowDisk
	default:
		t.f.store.Freeze()
		snap = t.f.store.Snapshot()
	}
	if !t.start(s.ID, false, func(ctx context.Context) error {
		if snap == nil {
			return err
		}
		defer snap.Release()
		_, err := os.Stat(dst) // if it is there, a crash came before its name was noted
		if errors.Is(err, os.ErrNotExist) {
			err = writeUserSnapshot(ctx, snap, dst, s.Common)
		}
		if err != nil {
			return err
		}
		return t.made.add(s.Name)
	}) && snap != nil {
		snap.Release()
	}
}

func writeUserSnapshot(ctx context.Context, snap *storage.Snapshot, dst string, common bool) error {
	tmp := dst + durable.TmpSuffix
	if err := os.RemoveAll(tmp); err != nil {
		return err
	}
	if err := os.MkdirAll(tmp, 0o777); err != nil {
		return err
	}
	var err error
	if common {
		err = snap.PersistCommon(ctx, tmp)
	} else {
		_, err = snap.PersistClean(ctx, tmp)
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(tmp))
	}
	if err := os.Rename(tmp, dst); err != nil {
		return err
	}
	return errors.Join(durable.SyncDir(filepath.Dir(dst)), durable.SyncDir(filepath.Dir(filepath.Dir(dst))))
}

// removeUnfinished removes what is left of user snapshots that a crash has ended: links that hold room.
func removeUnfinished(snapshots string) error {
	dirs, err := os.ReadDir(snapshots)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	for _, d := range dirs {
		if strings.HasSuffix(d.Name(), durable.TmpSuffix) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(snapshots, d.Name())))
		}
	}
	return err
}

// WaitTask waits for this node's part of a clean or user snapshot and returns
// its error; ErrUnknownTask if the node knows none with this id (its entry is
// not applied yet, or long ago).
func (t *tasks) WaitTask(ctx context.Context, id string) error {
	failed, err := t.outcomes.wait(ctx, id)
	return cmp.Or(err, failed)
}

// madeName is a file beside the user snapshots' directory, which is the operator's.
const madeName = "snapshots-made"

// madeSnapshots remembers the names of the newest user snapshots that this node
// has made. Without it a replay of the log would make those again that somebody
// has removed, mostly to have room. Goroutine-safe.
type madeSnapshots struct {
	path string

	adding sync.Mutex // protects the file; held while it is written
	mu     sync.Mutex // protects names; the applier takes it, so never while the disk works
	names  []string   // oldest first; who adds may read it without mu
}

// openMade reads what dir has.
func openMade(dir string) (*madeSnapshots, error) {
	m := &madeSnapshots{path: filepath.Join(dir, madeName)}
	b, err := os.ReadFile(m.path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	m.names = strings.Fields(string(b))
	return m, nil
}

func (m *madeSnapshots) has(name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Contains(m.names, name)
}

// add is durable when it returns.
func (m *madeSnapshots) add(name string) error {
	m.adding.Lock()
	defer m.adding.Unlock()
	if slices.Contains(m.names, name) {
		return nil
	}
	names := append(slices.Clone(m.names), name)
	names = names[max(0, len(names)-taskMemory):]
	if err := durable.ReplaceFile(m.path, []byte(strings.Join(names, "\n")+"\n")); err != nil {
		return fmt.Errorf("note that snapshot %s is made: %w", name, err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.names = names
	return nil
}
