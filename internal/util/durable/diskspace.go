// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build linux || darwin || freebsd

package durable

import "syscall"

// DiskSpace returns the bytes available to this process on the file system that contains dir, and
// the total size of that file system.
func DiskSpace(dir string) (free, total int64, err error) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(dir, &s); err != nil {
		return 0, 0, err
	}
	unit := blockUnit(&s)
	return int64(s.Bavail) * unit, int64(s.Blocks) * unit, nil
}
