// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fileutil

// This file keeps two processes from using the same data directory.

import (
	"errors"
	"fmt"
	"path/filepath"
	"syscall"

	"github.com/prometheus/prometheus/tsdb/fileutil"
)

// LockFile is the name of the lock file.
const LockFile = "lock"

// LockDir takes an exclusive lock on a data directory. The operating system releases the lock when
// the process exits, even after a crash. LockDir also fails for the directory of a Prometheus that
// runs with --storage.tsdb.no-lockfile, if this process may inspect that one.
func LockDir(dir string) (fileutil.Releaser, error) {
	if err := checkNoWriter(filepath.Join(dir, "wal")); err != nil {
		return nil, fmt.Errorf("data directory %s is in use by another process: %w", dir, err)
	}
	lock, _, err := fileutil.Flock(filepath.Join(dir, LockFile))
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, fmt.Errorf("data directory %s is in use by another process: %w", dir, err)
	}
	if err != nil {
		return nil, fmt.Errorf("lock the data directory: %w", err)
	}
	return lock, nil
}
