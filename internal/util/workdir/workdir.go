// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package workdir keeps the temporary files of commands from staying for good after a kill.
//
// A work directory is locked while it is in use. The operating system releases the lock of a process
// that dies, so Sweep can tell the directories of dead runs from those of live ones.
package workdir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"syscall"
	"time"
)

const (
	prefix   = "deucalion-work-"
	lockFile = "lock"
	// maxAge is how long Sweep keeps an unmodified file that has no lock.
	maxAge = 7 * 24 * time.Hour
)

var (
	lockedName = regexp.MustCompile(`^` + prefix + `\d+$`)
	// unlockedName matches journals, and the directories of releases up to 0.7.0.
	unlockedName = regexp.MustCompile(`^(` + journalPrefix + `[0-9a-f]{32}|deucalion-(backup|restore|verify|import)-\d+)$`)

	errTaken = errors.New("another process has locked or removed the directory")
)

// Dir is a temporary directory.
type Dir struct {
	// Path is empty at first, and belongs to the caller.
	Path string
	lock *os.File
}

// New creates a directory in parent, or in the system's temporary directory if parent is empty.
func New(parent string) (*Dir, error) {
	for {
		root, err := os.MkdirTemp(parent, prefix)
		if err != nil {
			return nil, err
		}
		d := &Dir{Path: filepath.Join(root, "files")}
		d.lock, err = lock(root)
		if errors.Is(err, errTaken) { // A sweep saw the directory before it was locked.
			continue
		}
		// On a file system without locks, Sweep cannot lock the directory either, and leaves it.
		if err := os.Mkdir(d.Path, 0o777); err != nil {
			return nil, errors.Join(err, d.Remove())
		}
		return d, nil
	}
}

// Remove removes the directory with its contents.
func (d *Dir) Remove() error {
	err := os.RemoveAll(d.Path)
	// NFS cannot remove a directory with an open file.
	if d.lock != nil {
		err = errors.Join(err, d.lock.Close())
	}
	return errors.Join(err, os.RemoveAll(filepath.Dir(d.Path)))
}

func lock(root string) (*os.File, error) {
	name := filepath.Join(root, lockFile)
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o600)
	if err == nil {
		err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err == nil {
			_, err = os.Stat(name)
		}
		if err == nil {
			return f, nil
		}
		_ = f.Close() // Nothing was written.
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, errTaken
	}
	return nil, err
}

// Sweep removes this user's work directories in parent whose processes have died, and the journals
// that have not been written for a week. An empty parent is the system's temporary directory.
func Sweep(parent string) error {
	parent = orDefault(parent)
	entries, err := os.ReadDir(parent)
	for _, e := range entries {
		isLocked := e.IsDir() && lockedName.MatchString(e.Name())
		if !isLocked && !unlockedName.MatchString(e.Name()) {
			continue
		}
		info, statErr := e.Info()
		path := filepath.Join(parent, e.Name())
		switch {
		case statErr != nil || !isOwn(info):
		case isLocked:
			err = errors.Join(err, removeIfDead(path))
		case time.Since(info.ModTime()) > maxAge:
			err = errors.Join(err, os.RemoveAll(path))
		}
	}
	return err
}

func removeIfDead(root string) error {
	held, _ := lock(root)
	if held == nil {
		return nil
	}
	// The lock must outlast its file, or the creator of a new directory could still take it.
	_ = os.RemoveAll(root) // On NFS, only the second attempt succeeds.
	return errors.Join(held.Close(), os.RemoveAll(root))
}

func orDefault(parent string) string {
	if parent == "" {
		return os.TempDir()
	}
	return parent
}

func isOwn(info fs.FileInfo) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && int(stat.Uid) == os.Geteuid()
}
