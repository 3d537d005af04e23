// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package simdisk simulates power failures for the files of the Raft log. A failure discards
// unsynced writes, and files that were never synced. The term, the vote and the samples are not
// simulated and stay on the real disk.
package simdisk

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/types"
)

var errPower = errors.New("simulated power failure")

// Disk is a types.VFS that can lose unsynced writes. Safe for concurrent use.
type Disk struct {
	types.VFS

	mu    sync.Mutex // protects the fields below and the fields of each file
	off   bool
	files map[string]*file // keyed by path
}

// New returns a Disk that is powered on.
func New() *Disk { return &Disk{VFS: fs.New(), files: map[string]*file{}} }

// file records how to undo its unsynced writes.
type file struct {
	types.WritableFile
	disk  *Disk
	fresh bool // The file was created but never synced.
	undo  []change
}

type change struct {
	at  int64
	old []byte
}

// Create implements types.VFS.
func (d *Disk) Create(dir, name string, size uint64) (types.WritableFile, error) {
	return d.open(dir, name, true, func() (types.WritableFile, error) { return d.VFS.Create(dir, name, size) })
}

// OpenWriter implements types.VFS.
func (d *Disk) OpenWriter(dir, name string) (types.WritableFile, error) {
	return d.open(dir, name, false, func() (types.WritableFile, error) { return d.VFS.OpenWriter(dir, name) })
}

func (d *Disk) open(dir, name string, fresh bool, open func() (types.WritableFile, error)) (types.WritableFile, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.off {
		return nil, errPower
	}
	f, err := open()
	if err != nil {
		return nil, err
	}
	x := &file{WritableFile: f, disk: d, fresh: fresh}
	d.files[filepath.Join(dir, name)] = x
	return x, nil
}

// Delete implements types.VFS. As with fs.FS, the deletion is durable immediately.
func (d *Disk) Delete(dir, name string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.off {
		return errPower
	}
	delete(d.files, filepath.Join(dir, name))
	return d.VFS.Delete(dir, name)
}

func (f *file) WriteAt(p []byte, at int64) (int, error) {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	if f.disk.off {
		return 0, errPower
	}
	old := make([]byte, len(p))
	n, err := f.ReadAt(old, at)
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, err
	}
	f.undo = append(f.undo, change{at, old[:n]})
	return f.WritableFile.WriteAt(p, at)
}

func (f *file) Sync() error {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	if f.disk.off {
		return errPower
	}
	if err := f.WritableFile.Sync(); err != nil {
		return err
	}
	f.undo, f.fresh = nil, false
	return nil
}

// CutPower cuts the power permanently. All later writes and syncs fail.
func (d *Disk) CutPower() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.off = true
}

// DropUnsynced undoes the changes that were not synced before CutPower, and returns their number.
// The files were created below the directory from and are now below the directory to. They must not
// be in use.
func (d *Disk) DropUnsynced(from, to string) (lost int, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for path, f := range d.files {
		rest, e := filepath.Rel(from, path)
		if e != nil {
			return lost, e
		}
		path = filepath.Join(to, rest)
		if f.fresh {
			lost++
			if e := os.Remove(path); !errors.Is(e, os.ErrNotExist) {
				err = errors.Join(err, e)
			}
			continue
		}
		for _, c := range slices.Backward(f.undo) {
			lost++
			err = errors.Join(err, writeAt(path, c))
		}
	}
	return lost, err
}

func writeAt(path string, c change) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(c.old, c.at)
	return errors.Join(err, f.Close())
}
