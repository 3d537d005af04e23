// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package config

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/deucaliondb/deucalion/internal/durable"
)

const (
	// DirName is the name of a node's Dir within its data directory.
	DirName = "pushed-config"

	currentLink = "current"
	stagingDir  = "check" + durable.TmpSuffix
	// overrideMark follows the number in the name of a subdirectory that Override has created.
	overrideMark = "-override-"
	dirPerm      = 0o700
	filePerm     = 0o600
)

// Dir is the directory in which a node keeps its unpacked bundle. Each version has a subdirectory,
// and a symbolic link names the current one, so a crash never leaves a mix of two versions. The link
// also keeps the paths the same, so that a push does not restart unchanged jobs and rule groups.
//
// Switch, Override and Prune must not run concurrently, and neither must two calls of Stage.
type Dir string

// DirIn returns the Dir of a data directory.
func DirIn(dataDir string) Dir { return Dir(filepath.Join(dataDir, DirName)) }

// Current returns the path of the directory that has the current files.
func (d Dir) Current() string { return filepath.Join(string(d), currentLink) }

// target returns the name of the current subdirectory, or "".
func (d Dir) target() string {
	name, _ := os.Readlink(d.Current()) // An unreadable link is replaced like a missing one.
	return name
}

// Version returns the number of the current version, or 0 if there is none.
func (d Dir) Version() uint64 {
	prefix, _, _ := strings.Cut(d.target(), "-")
	number, _ := strconv.ParseUint(prefix, 10, 64)
	return number
}

// IsOverride reports whether the current files are from Override.
func (d Dir) IsOverride() bool { return strings.Contains(d.target(), overrideMark) }

// Holds reports whether the current files are the given version, unedited.
func (d Dir) Holds(version uint64, b Bundle) bool {
	files, _, err := Read(d.Current())
	return err == nil && d.Version() == version && !d.IsOverride() && files.Equal(b)
}

// Switch makes b the current files, and calls load. If that fails, the previous files become current
// again, so that the node can still restart.
func (d Dir) Switch(version uint64, b Bundle, load func() error) error {
	return d.switchTo(fmt.Sprintf("%d-", version), b, load)
}

// Override is like Switch, for files that this node runs in place of a version. The mark is part of
// the link, so it changes atomically with the files.
func (d Dir) Override(version uint64, b Bundle, load func() error) error {
	return d.switchTo(fmt.Sprintf("%d%s", version, overrideMark), b, load)
}

func (d Dir) switchTo(prefix string, b Bundle, load func() error) error {
	previous := d.target()
	name, err := d.unpack(prefix, b)
	if err == nil {
		err = d.link(name)
	}
	if err == nil {
		err = load()
	}
	if err != nil && d.target() != previous {
		err = errors.Join(err, d.link(previous))
	}
	return err
}

func (d Dir) unpack(prefix string, b Bundle) (name string, _ error) {
	if err := durable.MkdirAll(string(d), dirPerm); err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp(string(d), prefix)
	if err != nil {
		return "", err
	}
	if err := b.write(dir); err != nil {
		return "", err
	}
	return filepath.Base(dir), errors.Join(durable.SyncTree(dir), durable.SyncDir(string(d)))
}

// link makes a subdirectory the current one, or none if name is "".
func (d Dir) link(name string) error {
	if name == "" {
		return durable.Remove(d.Current())
	}
	tmp := d.Current() + durable.TmpSuffix
	if err := os.RemoveAll(tmp); err != nil {
		return err
	}
	if err := os.Symlink(name, tmp); err != nil {
		return err
	}
	return durable.Rename(tmp, d.Current())
}

// Prune removes the versions that are not current. File discovery watches directories and not the
// link, so this removal is also what makes it read the new target files.
func (d Dir) Prune() error {
	entries, err := os.ReadDir(string(d))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		name := e.Name()
		if name != currentLink && name != d.target() && name != stagingDir {
			err = errors.Join(err, os.RemoveAll(filepath.Join(string(d), name)))
		}
	}
	return err
}

// Stage writes b to a temporary directory, and calls use with its path.
func (d Dir) Stage(b Bundle, use func(dir string)) error {
	dir := filepath.Join(string(d), stagingDir)
	err := os.RemoveAll(dir) // Left by a crash.
	if err == nil {
		err = b.write(dir)
	}
	if err == nil {
		use(dir)
	}
	return errors.Join(err, os.RemoveAll(dir))
}

// writeFiles creates the files of b in dir, without syncing them.
func (b Bundle) writeFiles(dir string) error {
	for name, text := range b {
		file := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(file), dirPerm); err != nil {
			return err
		}
		if err := os.WriteFile(file, text, filePerm); err != nil {
			return err
		}
	}
	return nil
}

// write is like writeFiles, and also creates the directories that the configuration watches.
func (b Bundle) write(dir string) error {
	if err := b.writeFiles(dir); err != nil {
		return err
	}
	named, err := collect(b)
	if err != nil {
		return err
	}
	// File discovery would not notice the first file in a directory that it could not watch.
	for _, name := range named.targetDirs {
		if err := os.MkdirAll(filepath.Join(dir, name), dirPerm); err != nil {
			return err
		}
	}
	return nil
}

// CheckReplacement returns an error unless the configuration file at path, with the files beside it,
// is a copy of the current files. It returns nil if there are none.
func (d Dir) CheckReplacement(path string) error {
	current := os.DirFS(d.Current())
	if _, err := fs.Stat(current, MainFile); err != nil {
		return nil
	}
	return fs.WalkDir(current, ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		replacement := filepath.Join(filepath.Dir(path), name)
		if name == MainFile {
			replacement = path
		}
		want, wantErr := fs.ReadFile(current, name)
		got, err := os.ReadFile(replacement)
		if err == nil && wantErr == nil && !bytes.Equal(got, want) {
			return fmt.Errorf("%s has other content", replacement)
		}
		return errors.Join(wantErr, err)
	})
}

// Retire removes d, unless the configuration file at path is the one in d.
func (d Dir) Retire(path string) error {
	pushed, err := os.Stat(filepath.Join(d.Current(), MainFile))
	if err != nil {
		return nil
	}
	own, err := os.Stat(path)
	if err != nil || os.SameFile(own, pushed) {
		return err
	}
	if err := d.link(""); err != nil {
		return err
	}
	return os.RemoveAll(string(d))
}
