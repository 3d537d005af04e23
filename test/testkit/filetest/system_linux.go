// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package filetest

import "syscall"

// MountTmpfs is like Mount for a test that calls Unmount itself.
func MountTmpfs(dir, options string) error { return syscall.Mount("tmpfs", dir, "tmpfs", 0, options) }

// Unmount detaches the file system at dir, even if it has open files.
func Unmount(dir string) error { return syscall.Unmount(dir, syscall.MNT_DETACH) }

// setThreadUser sets the user as whom the calling thread accesses files.
func setThreadUser(uid int) error { return syscall.Setfsuid(uid) }
