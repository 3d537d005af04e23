// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	promruntime "github.com/prometheus/prometheus/util/runtime"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/fileutil"
)

// lockDataDir locks the data directory until shutdown. It writes the process ID to the lock file,
// and a graceful shutdown truncates the file, so the next start can detect an unclean shutdown.
// It also checks that the file system is supported.
func lockDataDir(env environment) error {
	if err := createDataDir(env.dir); err != nil {
		return fmt.Errorf("create the data directory: %w", err)
	}
	lock, err := fileutil.LockDir(env.dir)
	if err != nil {
		return err
	}
	env.shutdown.Defer(lock.Release)
	if err := checkFileSystem(env, promruntime.FsType(env.dir), probeHardLink(env.dir)); err != nil {
		return err
	}
	file := filepath.Join(env.dir, fileutil.LockFile)
	previousPID, err := os.ReadFile(file)
	clean := promauto.With(env.registerer).NewGauge(prometheus.GaugeOpts{
		Name: "prometheus_tsdb_clean_start",
		Help: "1 if the previous process shut down gracefully or this is the first start, 0 otherwise.",
	})
	if len(previousPID) == 0 {
		clean.Set(1)
	}
	// The node must be able to start on a full disk, so a failed write is only a warning.
	if err = errors.Join(err, os.WriteFile(file, []byte(strconv.Itoa(os.Getpid())), 0o666)); err != nil {
		env.logger.Warn("Failed to update the lock file; the next start cannot detect an unclean shutdown", "err", err)
	}
	env.shutdown.Defer(func() error { return os.Truncate(file, 0) })
	return nil
}

// createDataDir creates the data directory, and closes a new or empty one to other users. A
// directory with files keeps its mode, because other programs may read it. The subdirectories that
// hold secrets are private in either case.
func createDataDir(dir string) error {
	entries, _ := os.ReadDir(dir) // Creating or locking the directory reports any error.
	isUsed := slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() != "lost+found" })
	if isUsed {
		return durable.MkdirAll(dir, 0o750) // This syncs the parent.
	}
	return durable.MkdirPrivate(dir)
}
