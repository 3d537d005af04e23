// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fileutil

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
)

// checkNoWriter returns an error if another process has a file in wal open for writing, as a running
// Prometheus always has. Readers, such as a backup program, lose nothing and do not count. It finds
// only the processes that Linux shows to this user in /proc.
func checkNoWriter(wal string) error {
	segments, _ := os.ReadDir(wal) // Only Prometheus has this directory.
	if len(segments) == 0 {
		return nil
	}
	descriptors, err := filepath.Glob("/proc/[0-9]*/fd/*")
	if err != nil {
		return err
	}
	for _, descriptor := range descriptors {
		process := filepath.Dir(filepath.Dir(descriptor))
		pid := filepath.Base(process)
		if pid != strconv.Itoa(os.Getpid()) && writesIn(wal, descriptor) {
			name, _ := os.ReadFile(filepath.Join(process, "comm")) // The ID is enough.
			return fmt.Errorf("%s (process ID %s) is writing to %s", bytes.TrimSpace(name), pid, wal)
		}
	}
	return nil
}

// writesIn reports whether a link in /proc/PID/fd is that of a file in dir that is open for writing.
// It compares files instead of paths, because a process in a container has other paths.
func writesIn(dir, descriptor string) bool {
	target, err := os.Readlink(descriptor)
	if err != nil {
		return false
	}
	// This comes first, because the files of other processes may be on a file system that hangs.
	ours, err := os.Stat(filepath.Join(dir, filepath.Base(target)))
	if err != nil || !ours.Mode().IsRegular() {
		return false
	}
	link, err := os.Lstat(descriptor)
	if err != nil || link.Mode()&0o200 == 0 { // The link's mode is the descriptor's access mode.
		return false
	}
	theirs, err := os.Stat(descriptor)
	return err == nil && os.SameFile(ours, theirs)
}
