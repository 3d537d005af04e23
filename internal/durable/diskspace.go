// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build linux || darwin || freebsd

package durable

import "syscall"

// DiskSpace returns the bytes available to this process on the file system that contains dir, and
// the total size of that file system. No space is available if it has run out of inodes.
func DiskSpace(dir string) (free, total int64, err error) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(dir, &s); err != nil {
		return 0, 0, err
	}
	free, total = spaceOf(&s)
	return free, total, nil
}

// minFreeInodes leaves a node that stops writing enough inodes for a flush and a log segment.
const minFreeInodes = 64

func spaceOf(s *syscall.Statfs_t) (free, total int64) {
	unit := blockUnit(s)
	total = int64(s.Blocks) * unit
	// A file system without a limit reports 0 inodes.
	if uint64(s.Ffree) < min(minFreeInodes, s.Files/10) {
		return 0, total
	}
	return int64(s.Bavail) * unit, total
}
