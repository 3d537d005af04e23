// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package durable

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// TmpSuffix marks files and directories that are incomplete or are being removed.
const TmpSuffix = ".tmp"

// CorruptSuffix is appended to the names of files and directories that were moved aside because
// they are corrupt. More text may follow it.
const CorruptSuffix = ".damaged"

const secretPerm = 0o600

// ReplaceFile atomically replaces the contents of the named file with b. After a crash, the file
// has either the old or the new contents.
func ReplaceFile(name string, b []byte) error { return replaceFile(name, b, 0o666) }

// ReplaceSecret is like ReplaceFile, but only the owner can read the file.
func ReplaceSecret(name string, b []byte) error { return replaceFile(name, b, secretPerm) }

func replaceFile(name string, b []byte, perm fs.FileMode) error {
	tmp := name + TmpSuffix
	if err := os.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := writeFile(tmp, b, perm); err != nil {
		return err
	}
	return Rename(tmp, name)
}

// CreateSecret is like ReplaceSecret, but fails with fs.ErrExist if the file exists.
func CreateSecret(name string, b []byte) error {
	if _, err := os.Lstat(name); err == nil { // Its directory may be read-only.
		return &fs.PathError{Op: "create", Path: name, Err: fs.ErrExist}
	}
	tmp := name + "." + rand.Text() + TmpSuffix
	if err := writeFile(tmp, b, secretPerm); err != nil {
		return err
	}
	// Unlike a rename, a link cannot replace the file of a concurrent caller.
	err := os.Link(tmp, name)
	if errors.Is(err, syscall.EPERM) || errors.Is(err, errors.ErrUnsupported) { // No hard links.
		err = os.Rename(tmp, name)
	}
	return errors.Join(err, Remove(tmp)) // Syncs the directory of both names.
}

// Rename renames a file or directory whose contents are already durable, and syncs the directories
// of both names.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	if err := SyncDir(filepath.Dir(to)); err != nil || filepath.Dir(from) == filepath.Dir(to) {
		return err
	}
	return SyncDir(filepath.Dir(from))
}

// MkdirAll creates dir and any missing parents, and syncs the parent of each. It also syncs the
// parent if dir exists, because its creator may not have.
func MkdirAll(dir string, perm fs.FileMode) error {
	parent := filepath.Dir(filepath.Clean(dir))
	if _, err := os.Stat(parent); errors.Is(err, fs.ErrNotExist) && parent != dir {
		if err := MkdirAll(parent, perm); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(dir, perm); err != nil {
		return err
	}
	err := SyncDir(parent)
	// The parent of a volume or of a home directory is often read-only or unreadable.
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) {
		return nil
	}
	return err
}

// Remove removes the named file, if it exists, and syncs its directory.
func Remove(name string) error {
	if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return SyncDir(filepath.Dir(name))
}

// RemoveAll atomically removes dir, if it exists. A crash never leaves a part of dir, but may leave
// dir+TmpSuffix, which the caller removes at startup.
func RemoveAll(dir string) error {
	tmp := dir + TmpSuffix
	if err := os.RemoveAll(tmp); err != nil {
		return err
	}
	if err := Rename(dir, tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.RemoveAll(tmp)
}
