// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package usersnapshot

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/deucaliondb/deucalion/internal/durable"
)

var namePattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$`)

// ValidName reports whether a snapshot may have the given name. Log entries are checked with it, so
// its results must not change.
func ValidName(name string) bool {
	return namePattern.MatchString(name) && !strings.HasSuffix(name, durable.TmpSuffix)
}

// ErrCatchingUp is the reason why a node does not create the snapshots in the log that it replays.
var ErrCatchingUp = errors.New("it is catching up")

// Dir holds this node's copies, in snapshots/ below the data directory. It is safe for concurrent use.
type Dir struct {
	path     string
	ledger   *ledger
	caughtUp atomic.Pointer[func() bool]
	calls    sync.Map   // The names of the snapshots whose API call this node is serving.
	removeMu sync.Mutex // Held during a removal.
}

// Open returns the snapshots in the data directory dataDir.
func Open(dataDir string) (*Dir, error) {
	l, err := openLedger(dataDir)
	if err != nil {
		return nil, err
	}
	return &Dir{path: filepath.Join(dataDir, "snapshots"), ledger: l}, nil
}

// RemoveUnfinished removes the copies whose creation or removal a crash has interrupted, because
// their hard links hold on to disk space. It must be called before the other methods.
func (d *Dir) RemoveUnfinished() error {
	entries, err := os.ReadDir(d.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), durable.TmpSuffix) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(d.path, e.Name())))
		}
	}
	return err
}

// SkipUntil makes Replaying report true until caughtUp does.
func (d *Dir) SkipUntil(caughtUp func() bool) { d.caughtUp.Store(&caughtUp) }

// Replaying reports whether the node has yet to catch up after its start. It creates no snapshots
// meanwhile, because nobody waits for them, and their owner may have removed them long ago.
func (d *Dir) Replaying() bool {
	caughtUp := d.caughtUp.Load()
	return caughtUp != nil && !(*caughtUp)()
}

// BeginCall records that this node serves the API call for a snapshot, until end is called. See
// Pending.
func (d *Dir) BeginCall(name string) (end func()) {
	d.calls.Store(name, struct{}{})
	return func() { d.calls.Delete(name) }
}

// ServesCall reports whether this node serves the API call for a snapshot.
func (d *Dir) ServesCall(name string) bool {
	_, serves := d.calls.Load(name)
	return serves
}

// Created reports whether this node has created the snapshot. It does not wait for the disk.
func (d *Dir) Created(name string) bool { return d.ledger.has(name) }

// Create durably creates a copy, unless it exists. write fills the empty directory that it is given,
// and syncs it. If write fails, nothing is left.
func (d *Dir) Create(name string, write func(dir string) error) error {
	dst := filepath.Join(d.path, name)
	_, err := os.Stat(dst) // It exists if the node has crashed before it recorded the name.
	if errors.Is(err, fs.ErrNotExist) {
		err = writeAtomically(dst, write)
	}
	if err != nil {
		return err
	}
	if err := d.ledger.add(name); err != nil {
		return errors.Join(err, durable.RemoveAll(dst)) // The Keeper would never drop this copy.
	}
	return nil
}

// Resume finishes a Create that a crash has interrupted after its last write. It returns
// ErrCatchingUp if there is no such copy.
func (d *Dir) Resume(name string) error {
	_, err := os.Stat(filepath.Join(d.path, name))
	if err != nil {
		return ErrCatchingUp
	}
	return d.ledger.add(name)
}

func writeAtomically(dst string, write func(dir string) error) error {
	tmp := dst + durable.TmpSuffix
	if err := os.RemoveAll(tmp); err != nil {
		return err
	}
	if err := durable.MkdirAll(filepath.Dir(dst), 0o777); err != nil {
		return err
	}
	if err := os.Mkdir(tmp, 0o777); err != nil {
		return err
	}
	if err := write(tmp); err != nil {
		return errors.Join(err, os.RemoveAll(tmp))
	}
	return durable.Rename(tmp, dst)
}

// Names returns the sorted names of the directories that may be snapshots, whoever created them.
func (d *Dir) Names() ([]string, error) {
	entries, err := os.ReadDir(d.path)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	names := []string{}
	for _, e := range entries {
		if e.IsDir() && ValidName(e.Name()) {
			names = append(names, e.Name())
		}
	}
	return names, err
}

// Remove removes a copy, and reports whether it existed.
func (d *Dir) Remove(name string) (existed bool, _ error) {
	if !ValidName(name) {
		return false, fmt.Errorf("invalid snapshot name %q", name)
	}
	d.removeMu.Lock()
	defer d.removeMu.Unlock()
	path := filepath.Join(d.path, name)
	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil || !info.IsDir() {
		return false, err
	}
	return true, durable.RemoveAll(path)
}

// copyState is what has become of a copy that this node has created.
type copyState int

const (
	intact  copyState = iota
	missing           // The directory is gone.
	emptied           // Its blocks have no files, as after rsync --remove-source-files.
)

// state examines a copy. One that cannot be read counts as intact, because an I/O error does not
// show that its owner has removed it.
func (d *Dir) state(name string) copyState {
	path := filepath.Join(d.path, name)
	_, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return missing
	}
	state := intact // A snapshot of an empty database has no blocks.
	_ = filepath.WalkDir(path, func(at string, e fs.DirEntry, err error) error {
		if err != nil || !e.IsDir() {
			state = intact
			return fs.SkipAll
		}
		if at != path {
			state = emptied
		}
		return nil
	})
	return state
}
