// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/fileutil"
)

// probeHardLink returns the error of creating a hard link in the locked data directory dir. It links
// the lock file, so that it needs no space for a file of its own.
func probeHardLink(dir string) error {
	lock := filepath.Join(dir, fileutil.LockFile)
	probe := lock + durable.TmpSuffix
	_ = os.Remove(probe) // Left by a crash.
	defer os.Remove(probe)
	return durable.Link(lock, probe)
}

// checkFileSystem reports an unsupported file system, given its type and the result of
// probeHardLink. It only fails for a new node, because one that has data must be able to serve it.
func checkFileSystem(env environment, fsType string, linkErr error) error {
	if fsType == "NFS_SUPER_MAGIC" {
		env.logger.Warn("The data directory is on NFS, which is not supported and may corrupt or lose data; move it to a local file system",
			"dir", env.dir, "fs_type", fsType)
	}
	// Other errors, such as that of a full disk, say nothing about hard links.
	unsupported := errors.Is(linkErr, syscall.EPERM) || errors.Is(linkErr, errors.ErrUnsupported)
	if !unsupported {
		return nil
	}
	if _, err := os.Stat(filepath.Join(env.dir, "raft")); errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("the file system of %s does not support hard links, which Raft snapshots need; use one such as ext4 or XFS: %w",
			env.dir, linkErr)
	}
	env.logger.Error("The file system does not support hard links, so Raft snapshots fail and the log will fill the disk",
		"dir", env.dir, "err", linkErr, "remedy", "move the data directory to a file system such as ext4 or XFS")
	return nil
}
