// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package disks_test

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const (
	mib = 1 << 20
	// minFree is the default of --storage.min-free on volumes of up to largeVolume.
	minFree     = 128 * mib
	largeVolume = 1024 * mib
	// minFreeInodes is the number of free inodes below which a node treats its disk as full.
	minFreeInodes = 64
)

// volume is the mount point of a tmpfs.
type volume string

// mount mounts a large volume on dir until the test ends.
func mount(t *testing.T, dir string) volume {
	t.Helper()
	require.NoError(t, syscall.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprint("size=", largeVolume)))
	t.Cleanup(func() { assert.NoError(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
	return volume(dir)
}

func (v volume) resize(t *testing.T, bytes int64) {
	t.Helper()
	require.NoError(t, syscall.Mount("", string(v), "", syscall.MS_REMOUNT, fmt.Sprint("size=", bytes)))
}

func (v volume) limitInodes(t *testing.T, inodes int) {
	t.Helper()
	require.NoError(t, syscall.Mount("", string(v), "", syscall.MS_REMOUNT, fmt.Sprint("nr_inodes=", inodes)))
}

// setReadOnly fails while a file is open for writing.
func (v volume) setReadOnly(readOnly bool) error {
	flags := uintptr(syscall.MS_REMOUNT | syscall.MS_BIND)
	if readOnly {
		flags |= syscall.MS_RDONLY
	}
	return syscall.Mount("", string(v), "", flags, "")
}

func (v volume) space(t *testing.T) (used, free int64) {
	t.Helper()
	var stat syscall.Statfs_t
	require.NoError(t, syscall.Statfs(string(v), &stat))
	return int64(stat.Blocks-stat.Bfree) * stat.Bsize, int64(stat.Bavail) * stat.Bsize
}

// logBytes returns the size of the Raft log's files.
func (v volume) logBytes(t *testing.T) (bytes int64) {
	t.Helper()
	require.NoError(t, filepath.Walk(filepath.Join(string(v), "raft"), func(_ string, info os.FileInfo, err error) error {
		if os.IsNotExist(err) {
			return nil
		}
		if err == nil {
			bytes += info.Size()
		}
		return err
	}))
	return bytes
}

func (v volume) filler() string { return filepath.Join(string(v), "other-program") }

// exhaust appends to the filler file until no byte is free.
func (v volume) exhaust(t *testing.T) {
	t.Helper()
	f, err := os.OpenFile(v.filler(), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	require.NoError(t, err)
	defer f.Close()
	block := make([]byte, 64<<10)
	for err == nil {
		_, err = f.Write(block)
	}
	require.ErrorIs(t, err, syscall.ENOSPC)
}

// takeInodes creates directories in the filler until only half of the inodes are free that a node
// needs to accept writes. Without any, a node could not truncate its Raft log.
func (v volume) takeInodes(t *testing.T) {
	t.Helper()
	require.NoError(t, os.MkdirAll(v.filler(), 0o700))
	var stat syscall.Statfs_t
	require.NoError(t, syscall.Statfs(string(v), &stat))
	for free := stat.Ffree; free > minFreeInodes/2; free-- {
		_, err := os.MkdirTemp(v.filler(), "")
		require.NoError(t, err)
	}
}
