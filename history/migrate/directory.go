// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb/wlog"
)

// headParts are the directories in which Prometheus keeps the samples that are not in a block yet.
var headParts = []string{"wal", wlog.WblDirName, "chunks_head"}

// Directory lists the contents of a Prometheus data directory.
type Directory struct {
	// Blocks are the directories of the blocks, oldest first.
	Blocks []string
	// Unreadable has an error for each block or write-ahead log that may hold samples but cannot be
	// read.
	Unreadable []error

	// head identifies the state of the write-ahead log. It is empty if there is none.
	head string
}

// HasHead reports whether the directory has a readable write-ahead log.
func (d Directory) HasHead() bool { return d.head != "" }

func (d Directory) empty() bool { return len(d.Blocks) == 0 && len(d.Unreadable) == 0 && !d.HasHead() }

// Scan lists the Prometheus data in dir. Like Prometheus, it follows symbolic links.
func Scan(dir string) (d Directory) { return scan(dir, func(string) bool { return true }) }

// scan is like Scan, for the sources whose names include accepts.
func scan(dir string, include func(name string) bool) (d Directory) {
	entries, err := os.ReadDir(dir) // The entries are sorted by name, and ULIDs sort by age.
	if err != nil {
		return Directory{Unreadable: []error{err}}
	}
	for _, e := range entries {
		if _, err := ulid.ParseStrict(e.Name()); err != nil || !include(e.Name()) {
			continue
		}
		block := filepath.Join(dir, e.Name())
		if is, err := isBlock(block); err != nil {
			d.Unreadable = append(d.Unreadable, fmt.Errorf("block %s: %w", e.Name(), err))
		} else if is {
			d.Blocks = append(d.Blocks, block)
		}
	}
	if !include(walName) {
		return d
	}
	if d.head, err = headFingerprint(dir); err != nil {
		d.Unreadable = append(d.Unreadable, fmt.Errorf("%s: %w", walName, err))
	}
	return d
}

// remaining returns d without the sources that have been deleted from dir since the scan.
func (d Directory) remaining(dir string) Directory {
	gone := func(name string) bool {
		_, err := os.Lstat(name)
		return errors.Is(err, fs.ErrNotExist)
	}
	d.Blocks = slices.DeleteFunc(slices.Clone(d.Blocks), gone)
	if d.head != "" && gone(filepath.Join(dir, headParts[0])) && gone(filepath.Join(dir, headParts[1])) {
		d.head = ""
	}
	if len(d.Unreadable) > 0 && len(d.Blocks) == 0 && !d.HasHead() && Scan(dir).empty() {
		d.Unreadable = nil
	}
	return d
}

// Blocks returns the directories of the blocks in dir, oldest first. See also Scan.
func Blocks(dir string) (dirs []string) { return Scan(dir).Blocks }

// isBlock reports whether dir is a block. It returns an error if dir holds an incomplete block.
func isBlock(dir string) (bool, error) {
	if info, err := stat(dir); err != nil || !info.IsDir() {
		return false, err
	}
	_, err := stat(filepath.Join(dir, "meta.json"))
	if !errors.Is(err, fs.ErrNotExist) {
		return err == nil, err
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) == 0 {
		return false, err
	}
	return false, errors.New("meta.json is missing")
}

// headFingerprint returns a string that changes when Prometheus writes to the WAL or the
// out-of-order log in dir, or "" if neither exists. The string is stored in the replicated state,
// so its format must not change.
func headFingerprint(dir string) (string, error) {
	var marks []string
	for _, part := range headParts[:2] {
		entries, _ := os.ReadDir(filepath.Join(dir, part)) // walk reports the error.
		size := int64(0)
		err := walk(filepath.Join(dir, part), func(_ string, info fs.FileInfo) error {
			size += info.Size()
			return nil
		})
		if err != nil {
			return "", err
		}
		if len(entries) > 0 {
			marks = append(marks, fmt.Sprintf("%s/%s:%d", part, entries[len(entries)-1].Name(), size))
		}
	}
	return strings.Join(marks, " "), nil
}

// stat is os.Stat, except that a dangling symbolic link is not reported as fs.ErrNotExist: its
// target may be on a volume that is not mounted.
func stat(name string) (fs.FileInfo, error) {
	info, err := os.Stat(name)
	if errors.Is(err, fs.ErrNotExist) {
		if target, err := os.Readlink(name); err == nil {
			return nil, fmt.Errorf("%s is a symbolic link to %s, which does not exist", name, target)
		}
	}
	return info, err
}

// walk calls f for each file at or below name, which need not exist. It follows symbolic links, and
// relies on the kernel's limit on links in a path to stop at a loop. It skips lost+found, which
// exists at the root of a volume and is only readable by root.
func walk(name string, f func(name string, info fs.FileInfo) error) error {
	info, err := stat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist), filepath.Base(name) == "lost+found":
		return nil
	case err != nil:
		return err
	case !info.IsDir():
		return f(name, info)
	}
	entries, err := os.ReadDir(name)
	for _, e := range entries {
		if err == nil {
			err = walk(filepath.Join(name, e.Name()), f)
		}
	}
	return err
}

// mirror recreates the directory tree from under the path to, with a symbolic link for each file.
// TSDB never changes an existing file in place, so it can repair or trim the mirror without
// touching the original. Unlike hard links, symbolic links work across mounts and for files of
// other users.
func mirror(from, to string) error {
	from, err := filepath.Abs(from)
	if err != nil {
		return err
	}
	return walk(from, func(name string, _ fs.FileInfo) error {
		link := filepath.Join(to, strings.TrimPrefix(name, from))
		if err := os.MkdirAll(filepath.Dir(link), 0o755); err != nil {
			return err
		}
		return os.Symlink(name, link)
	})
}
