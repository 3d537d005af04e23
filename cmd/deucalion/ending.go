// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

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

	"github.com/deucaliondb/deucalion/cluster/suspects"
	"github.com/deucaliondb/deucalion/internal/util/active"
)

// lockDataDir makes sure that no second process works in dir. The lock goes with the process, however it ends.
func lockDataDir(dir string) (fileutil.Releaser, error) {
	lock, _, err := fileutil.Flock(filepath.Join(dir, "lock"))
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, fmt.Errorf("data directory %s is in use by another process: %w", dir, err)
	}
	if err != nil {
		return nil, fmt.Errorf("lock the data directory: %w", err)
	}
	return lock, nil
}

// lockDataDir takes the data directory, and keeps the process id in the lock file until a graceful stop. So the next start
// can tell how this one ended.
func (n *node) lockDataDir() error {
	lock, err := lockDataDir(n.opts.dataDir)
	if err != nil {
		return err
	}
	n.onClose(lock.Release)
	file := filepath.Join(n.opts.dataDir, "lock")
	before, err := os.ReadFile(file)
	clean := promauto.With(n.registry).NewGauge(prometheus.GaugeOpts{
		Name: "prometheus_tsdb_clean_start",
		Help: "1 if the process before this one has stopped gracefully, or there was none; 0 if not.",
	})
	if len(before) == 0 {
		clean.Set(1)
	}
	if err = errors.Join(err, os.WriteFile(file, []byte(strconv.Itoa(os.Getpid())), 0o666)); err != nil { // the disk is full, say
		n.logger.Warn("The next start will not know how this process has ended", "err", err)
	}
	n.onClose(func() error { return os.Truncate(file, 0) })
	return nil
}

// noteWork keeps what this process is doing where the next one finds it. A node that cannot, for a full disk say, goes on without.
func (n *node) noteWork() (err error) {
	if n.active, n.lastEnd, err = active.Open(filepath.Join(n.opts.dataDir, "work.active")); err != nil {
		n.logger.Warn("The next start will not know what this process was doing", "err", err)
	}
	n.onClose(n.active.Close)
	const start = "start"
	slot := n.active.Begin(active.ID(start, ""), start, "with the newest snapshot and the log after it", false)
	n.started = func() { n.active.End(slot) }
	return nil
}

// watchSuspects keeps one cause from ending all nodes.
func (n *node) watchSuspects() error {
	n.suspects = suspects.New(suspects.Options{
		Cluster: n.cluster, Dir: n.opts.dataDir, File: n.active, Last: n.lastEnd, Logger: n.logger.With("component", "suspects"), Registerer: n.registry,
	})
	n.suspects.Start()
	n.onClose(n.suspects.Stop)
	return nil
}
