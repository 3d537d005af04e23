// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

// This file keeps the live blocks and temporary snapshots of an earlier process until the node
// knows that it can replace them.
//
// After a crash, the newest snapshot and the log replace them. But a file copy of a running node can
// miss all snapshots and a part of the log, and the leftovers are then the last copy of the samples.
// Package recovery reads them.

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

const (
	// LeftoverName is the directory of the leftovers, within the data directory.
	LeftoverName = "leftover"
	// DivergedSuffix marks a snapshot that must never be restored, because it is from another log.
	DivergedSuffix = ".diverged" + durable.TmpSuffix
	// RecoveryScratch is the working directory of a forced recovery, which holds only derived files.
	RecoveryScratch = "recover" + durable.TmpSuffix
)

// setAside moves the leftovers in the data directory dir out of the way of a start. It copies no
// data.
func setAside(dir string) error {
	linked := linkedFiles(dir)
	var keep []string
	for _, path := range slices.Concat(glob(dir, "live/[0-7]*"), glob(dir, "snapshots-raft/*"+durable.TmpSuffix)) {
		unique, err := uniqueFiles(path, linked)
		if err != nil {
			return err
		}
		linkedElsewhere := len(unique) == 0
		isScratch := filepath.Base(path) == RecoveryScratch
		if !linkedElsewhere && !isScratch {
			keep = append(keep, path)
			continue
		}
		if err := os.RemoveAll(path); err != nil {
			return err
		}
	}
	for _, path := range keep {
		if err := move(path, filepath.Join(dir, LeftoverName)); err != nil {
			return err
		}
	}
	return nil
}

func move(path, parent string) error {
	if err := errors.Join(durable.MkdirPrivate(parent), durable.SyncTree(path)); err != nil {
		return err
	}
	for to := filepath.Join(parent, filepath.Base(path)); ; to += "_" {
		if _, err := os.Lstat(to); err != nil {
			return durable.Rename(path, to)
		}
	}
}

// linkedFiles returns the inodes of the block files that a start leaves in place.
func linkedFiles(dir string) map[uint64]bool {
	linked := map[uint64]bool{}
	for _, root := range slices.Concat(glob(dir, "snapshots-raft/[0-9]*"), glob(dir, "imports/*")) {
		if !strings.HasSuffix(root, durable.TmpSuffix) {
			_ = eachFile(root, func(_ string, inode uint64) { linked[inode] = true }) // An error only keeps more.
		}
	}
	return linked
}

// uniqueFiles returns the base names of the files below root that are not among linked.
func uniqueFiles(root string, linked map[uint64]bool) (names []string, err error) {
	err = eachFile(root, func(name string, inode uint64) {
		if !linked[inode] {
			names = append(names, name)
		}
	})
	return names, err
}

// eachFile visits the files below root that are not empty.
func eachFile(root string, visit func(name string, inode uint64)) error {
	return filepath.WalkDir(root, func(_ string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		info, err := e.Info()
		if err == nil && info.Size() > 0 {
			visit(e.Name(), info.Sys().(*syscall.Stat_t).Ino)
		}
		return err
	})
}

// LeftoverPosition returns the index that the log must reach to replace the live blocks that were
// set aside, or 0 if there are none.
func LeftoverPosition(dir string) (index uint64) {
	for _, file := range glob(dir, LeftoverName+"/*/index") {
		index = max(index, blocks.ReadPosition(filepath.Dir(file)), 1)
	}
	return index
}

// DiscardLeftover deletes the leftovers, including the log segments that package raftlog has kept.
func DiscardLeftover(dir string) (err error) {
	if len(glob(dir, LeftoverName+"*")) > 0 {
		err = durable.RemoveAll(filepath.Join(dir, LeftoverName))
	}
	for _, segment := range glob(dir, "raft/wal/*.unlisted") {
		err = errors.Join(err, durable.Remove(segment))
	}
	return err
}

// glob is like filepath.Glob, but dir may contain special characters.
func glob(dir, pattern string) []string {
	names, _ := fs.Glob(os.DirFS(dir), pattern) // Only fails for a malformed pattern.
	for i, name := range names {
		names[i] = filepath.Join(dir, name)
	}
	return names
}
