// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fileutil

// The code in workdir*.go keeps the temporary files of commands from staying for good after a kill.
//
// A work directory is locked while it is in use. The operating system releases the lock of a process
// that dies, so SweepWorkDirs can tell the directories of dead runs from those of live ones.

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"syscall"
	"time"

	"github.com/prometheus/prometheus/tsdb/fileutil"
)

const (
	prefix   = "deucalion-work-"
	lockFile = "lock"
	filesDir = "files"
	// maxAge is how long SweepWorkDirs keeps an unmodified file that has no lock.
	maxAge = 7 * 24 * time.Hour
)

var (
	lockedName  = regexp.MustCompile(`^` + prefix + `\d+$`)
	journalName = regexp.MustCompile(`^` + journalPrefix + `[0-9a-f]{32}$`)
)

// WorkDir is a temporary directory.
type WorkDir struct {
	// Path is empty at first, and belongs to the caller.
	Path string
	lock fileutil.Releaser
}

// NewWorkDir creates a directory in parent, or in the system's temporary directory if parent is
// empty.
func NewWorkDir(parent string) (*WorkDir, error) {
	root, err := os.MkdirTemp(parent, prefix)
	if err != nil {
		return nil, err
	}
	d := &WorkDir{Path: filepath.Join(root, filesDir)}
	// On a file system without locks, SweepWorkDirs cannot lock the directory either, and leaves
	// it.
	d.lock, _, _ = fileutil.Flock(filepath.Join(root, lockFile))
	if err := os.Mkdir(d.Path, 0o777); err != nil {
		return nil, errors.Join(err, d.Remove())
	}
	return d, nil
}

// Remove removes the directory with its contents.
func (d *WorkDir) Remove() error {
	err := os.RemoveAll(d.Path)
	// NFS cannot remove a directory with an open file.
	if d.lock != nil {
		err = errors.Join(err, d.lock.Release())
	}
	return errors.Join(err, os.RemoveAll(filepath.Dir(d.Path)))
}

// SweepWorkDirs removes this user's work directories in parent whose processes have died, and the
// journals that have not been written for a week. An empty parent is the system's temporary
// directory.
func SweepWorkDirs(parent string) error {
	parent = orDefault(parent)
	entries, err := os.ReadDir(parent)
	for _, e := range entries {
		isLocked := e.IsDir() && lockedName.MatchString(e.Name())
		if !isLocked && !journalName.MatchString(e.Name()) && !unlockedName.MatchString(e.Name()) {
			continue
		}
		info, statErr := e.Info()
		path := filepath.Join(parent, e.Name())
		switch {
		case statErr != nil || !isOwn(info):
		case isLocked:
			err = errors.Join(err, removeIfDead(path, time.Since(info.ModTime())))
		case time.Since(info.ModTime()) > maxAge:
			err = errors.Join(err, os.RemoveAll(path))
		}
	}
	return err
}

func removeIfDead(root string, age time.Duration) error {
	// New creates filesDir only after it has taken the lock, so it may still be about to take it.
	if _, err := os.Stat(filepath.Join(root, filesDir)); err != nil && age <= maxAge {
		return nil
	}
	lock, _, _ := fileutil.Flock(filepath.Join(root, lockFile))
	if lock == nil {
		return nil
	}
	return errors.Join(lock.Release(), os.RemoveAll(root))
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
