// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/server/shutdown"
)

// environment holds the dependencies that all components share.
type environment struct {
	dir        string // the data directory
	logger     *slog.Logger
	registerer prometheus.Registerer
	memory     *memory.Policy
	progress   *progress.Tracker // tracks the start
	shutdown   *shutdown.Stack   // collects the steps that stop the components
	// diskSpace returns the free and the total space of the file system that holds a directory.
	diskSpace func(dir string) (free, total int64, err error)
}

// componentLogger returns a logger that adds the attribute component=name.
func (e environment) componentLogger(name string) *slog.Logger {
	return e.logger.With("component", name)
}

// Timeouts of the shutdown steps. Their sum may exceed shutdown.Timeout, which then shortens the
// last steps.
const (
	// remoteWriteTimeout bounds the flush to remote-write endpoints. The next leader sends the
	// rest.
	remoteWriteTimeout = 8 * time.Second
	// rulesTimeout is short because no node evaluates rules while the ruler stops. The next leader
	// catches up on the missed evaluations.
	rulesTimeout    = 3 * time.Second
	transferTimeout = 4 * time.Second
	scrapeTimeout   = 10 * time.Second
	// drainTimeout bounds the wait for in-flight HTTP requests.
	drainTimeout = 10 * time.Second
	// clusterTimeout leaves time for the final snapshot.
	clusterTimeout = 60 * time.Second
)
