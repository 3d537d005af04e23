// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package syncorder

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"
)

// inode models a file or directory. Times are line numbers of the trace.
type inode struct {
	entries map[string]*inode
	changed map[string]int // When each entry was last added, replaced or removed.
	written int            // When the contents were last changed.
	synced  int            // When the last successful sync began.
}

func newInode() *inode { return &inode{entries: map[string]*inode{}, changed: map[string]int{}} }

// disk models a directory tree. Paths are relative to its root.
type disk struct{ root *inode }

// find returns the inode at path, or nil.
func (d disk) find(path string) *inode {
	if path == "." {
		return d.root
	}
	if parent := d.find(filepath.Dir(path)); parent != nil {
		return parent.entries[filepath.Base(path)]
	}
	return nil
}

// create adds path unless it exists. It also adds missing parents, because strace may report the
// calls of two threads in another order than the kernel has run them.
func (d disk) create(path string, now int) *inode {
	if d.find(path) == nil {
		d.set(path, newInode(), now)
	}
	return d.find(path)
}

// set makes path refer to n, or removes it if n is nil.
func (d disk) set(path string, n *inode, now int) {
	if n == nil && d.find(path) == nil {
		return
	}
	parent, name := d.create(filepath.Dir(path), now), filepath.Base(path)
	parent.entries[name], parent.changed[name] = n, now
	if n == nil {
		delete(parent.entries, name)
	}
}

// list returns the sorted paths of the entries of dir.
func (d disk) list(dir string) (paths []string) {
	if n := d.find(dir); n != nil {
		for _, name := range slices.Sorted(maps.Keys(n.entries)) {
			paths = append(paths, filepath.Join(dir, name))
		}
	}
	return paths
}

// unsynced describes what a power failure could undo on the way to path, and below it.
func (d disk) unsynced(path string) []string {
	return append(d.unsyncedPath(path), d.find(path).unsyncedTree(path)...)
}

func (d disk) unsyncedPath(path string) (found []string) {
	for ; path != "."; path = filepath.Dir(path) {
		parent := d.find(filepath.Dir(path))
		if parent != nil && parent.changed[filepath.Base(path)] > parent.synced {
			found = append(found, "directory entry "+path)
		}
	}
	return found
}

// unsyncedTree describes the unsynced changes in and below n, as if n were at path. It omits
// disposable files below n.
func (n *inode) unsyncedTree(path string) (found []string) {
	if n == nil {
		return nil
	}
	if n.written > n.synced {
		found = append(found, "contents of "+path)
	}
	for _, name := range slices.Sorted(maps.Keys(n.changed)) {
		child, childPath := n.entries[name], filepath.Join(path, name)
		// raft-wal syncs a segment with its first entry, and recreates a missing empty one.
		emptySegment := strings.HasSuffix(name, ".wal") && child != nil && child.written == 0
		if emptySegment || disposable.MatchString(childPath) {
			continue
		}
		if n.changed[name] > n.synced {
			found = append(found, "directory entry "+childPath)
		}
		found = append(found, child.unsyncedTree(childPath)...)
	}
	return found
}
