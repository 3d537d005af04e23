// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// sectorBytes is the unit of unix.Stat_t.Blocks.
const sectorBytes = 512

// allocatedBytes returns the disk space that a file takes, or 0 if that is unknown.
func allocatedBytes(path string) int64 {
	var file unix.Stat_t
	if unix.Stat(path, &file) != nil {
		return 0
	}
	return file.Blocks * sectorBytes
}

// inspectAllocation returns the size of f and its allocated bytes, or zeros if they are unknown.
// inPlace is false unless the file system is known not to copy on write.
func inspectAllocation(f *os.File) (size, allocated int64, inPlace bool) {
	var file unix.Stat_t
	var fs unix.Statfs_t
	if unix.Stat(f.Name(), &file) != nil || unix.Statfs(f.Name(), &fs) != nil {
		return 0, 0, false
	}
	inPlace = fs.Type == unix.EXT4_SUPER_MAGIC || fs.Type == unix.XFS_SUPER_MAGIC || fs.Type == unix.TMPFS_MAGIC
	return file.Size, file.Blocks * sectorBytes, inPlace
}

func allocate(f *os.File, from, to int64) error { return fallocate(f, 0, from, to) }

func deallocate(f *os.File, from, to int64) error {
	return fallocate(f, unix.FALLOC_FL_PUNCH_HOLE, from, to)
}

// fallocate avoids File.Fd, because raft-wal may close the file at any time.
func fallocate(f *os.File, mode uint32, from, to int64) error {
	conn, err := f.SyscallConn()
	if err != nil {
		return err
	}
	closed := conn.Control(func(fd uintptr) {
		err = unix.Fallocate(int(fd), mode|unix.FALLOC_FL_KEEP_SIZE, from, to-from)
	})
	return errors.Join(closed, os.NewSyscallError("fallocate", err))
}
