// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package durable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// File is a file that is synced when it is closed.
type File struct {
	*os.File
	closed bool
}

// Create creates a file, which must not exist.
func Create(name string) (*File, error) { return open(name, os.O_EXCL, 0o666) }

// OpenOrCreate opens a file for reading and writing, and creates it if it does not exist.
func OpenOrCreate(name string) (*File, error) { return open(name, 0, 0o644) }

func open(name string, flag int, perm fs.FileMode) (*File, error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR|flag, perm)
	if err != nil {
		return nil, err
	}
	return &File{File: f}, nil
}

// Close syncs and closes the file. If that fails, it removes the file: Linux marks the pages that
// it could not write as clean, so a retry would read them back and report a successful sync.
func (f *File) Close() error {
	if f.closed {
		return os.ErrClosed
	}
	f.closed = true
	if err := errors.Join(f.Sync(), f.File.Close()); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return nil
}

// CloseAs closes the file and renames it, so that name never refers to incomplete contents. It
// does not sync the directory.
func (f *File) CloseAs(name string) error {
	if err := f.Close(); err != nil {
		return err
	}
	return os.Rename(f.Name(), name)
}

// Discard closes and removes the file. It does nothing after Close, so it can be deferred.
func (f *File) Discard() error {
	if f.closed {
		return nil
	}
	f.closed = true
	return errors.Join(f.File.Close(), os.Remove(f.Name()))
}

// WriteFile creates a file, which must not exist, and syncs it. It does not sync the directory.
func WriteFile(name string, b []byte) error { return writeFile(name, b, 0o666) }

func writeFile(name string, b []byte, perm fs.FileMode) error {
	f, err := open(name, os.O_EXCL, perm)
	if err != nil {
		return err
	}
	if _, err := f.Write(b); err != nil {
		return errors.Join(err, f.Discard())
	}
	return f.Close()
}

// Link creates to as a hard link to from, with any missing directories. It syncs nothing, so a file
// that another program has written needs SyncTree.
func Link(from, to string) error {
	if err := os.MkdirAll(filepath.Dir(to), 0o777); err != nil {
		return err
	}
	return os.Link(from, to)
}
