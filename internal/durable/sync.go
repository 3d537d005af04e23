// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package durable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// SyncFile syncs the contents of a file that a library or another process has written.
func SyncFile(name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// SyncDir syncs the entries of a directory.
func SyncDir(dir string) error {
	err := SyncFile(dir)
	if errors.Is(err, syscall.EINVAL) { // Some file systems neither support nor need this.
		return nil
	}
	return err
}

// SyncDirs syncs dir and all directories below it, but no files.
func SyncDirs(dir string) error {
	return filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return err
		}
		return SyncDir(name)
	})
}

// SyncTree syncs a tree that another process has written, including its files. It follows symbolic
// links. It skips missing and unreadable entries, such as lost+found, because the caller will get
// the same error for any entry that it needs.
func SyncTree(name string) error {
	info, err := os.Stat(name)
	if err != nil {
		return err
	}
	if info.Mode().IsRegular() {
		return SyncFile(name)
	}
	if !info.IsDir() {
		return nil
	}
	entries, err := os.ReadDir(name)
	if err != nil {
		return err
	}
	for _, e := range entries {
		err := SyncTree(filepath.Join(name, e.Name()))
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
			return err
		}
	}
	return SyncDir(name)
}
