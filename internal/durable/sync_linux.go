// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package durable

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// SyncData calls fdatasync, which persists the contents and size of f but not necessarily its
// timestamps.
func SyncData(f *os.File) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	if closed := raw.Control(func(fd uintptr) {
		for err = syscall.EINTR; err == syscall.EINTR; {
			err = syscall.Fdatasync(int(fd))
		}
	}); closed != nil {
		err = closed
	}
	if err != nil {
		return &os.PathError{Op: "sync", Path: f.Name(), Err: err}
	}
	return nil
}

// Evict drops a synced file from the page cache, so that later reads return what is on disk. After
// a failed sync, Linux keeps the unwritten pages and marks them as clean, even if the process exits.
// Evict ignores errors, because the caller opens the file next.
func Evict(name string) {
	if f, err := os.Open(name); err == nil {
		_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
		_ = f.Close()
	}
}
