// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package node

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/tsdb/fileutil"
)

const lockFile = "lock"

// LockDir takes an exclusive lock on a data directory. The operating system releases the lock when
// the process exits, even after a crash.
func LockDir(dir string) (fileutil.Releaser, error) {
	lock, _, err := fileutil.Flock(filepath.Join(dir, lockFile))
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, fmt.Errorf("data directory %s is in use by another process: %w", dir, err)
	}
	if err != nil {
		return nil, fmt.Errorf("lock the data directory: %w", err)
	}
	return lock, nil
}

// LockDataDir locks the data directory until shutdown. It writes the process ID to the lock file,
// and a graceful shutdown truncates the file, so the next start can detect an unclean shutdown.
func LockDataDir(env Env) error {
	lock, err := LockDir(env.Dir)
	if err != nil {
		return err
	}
	env.Shutdown.Defer(lock.Release)
	file := filepath.Join(env.Dir, lockFile)
	previousPID, err := os.ReadFile(file)
	clean := promauto.With(env.Registerer).NewGauge(prometheus.GaugeOpts{
		Name: "prometheus_tsdb_clean_start",
		Help: "1 if the previous process shut down gracefully or this is the first start, 0 otherwise.",
	})
	if len(previousPID) == 0 {
		clean.Set(1)
	}
	// The node must be able to start on a full disk, so a failed write is only a warning.
	if err = errors.Join(err, os.WriteFile(file, []byte(strconv.Itoa(os.Getpid())), 0o666)); err != nil {
		env.Logger.Warn("Failed to update the lock file; the next start cannot detect an unclean shutdown", "err", err)
	}
	env.Shutdown.Defer(func() error { return os.Truncate(file, 0) })
	return nil
}
