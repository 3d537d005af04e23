// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

// The code in node*.go builds the components of a Deucalion node that do not depend on HTTP or on
// the configuration file: state, replication, crash-loop protection, long-term storage, scraping
// and rules. Server and the simulation tests both use it, so the simulation runs the same
// wiring as production.
//
// Each constructor takes the components that it depends on as arguments, and registers its own
// cleanup with Env.Shutdown. The order of the calls therefore also determines the shutdown order.
// See start.go for that order and the reasons for it.

import (
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/server/shutdown"
)

// Env holds the dependencies that all components share.
type Env struct {
	// Dir is the data directory.
	Dir        string
	Logger     *slog.Logger
	Registerer prometheus.Registerer
	// Memory is the node's memory policy. It may be nil.
	Memory *memory.Policy
	// FormatLevel is fsm.Options.Level. Only upgrade tests set it.
	FormatLevel uint32
	// Progress tracks the start. It may be nil.
	Progress *progress.Tracker
	// Shutdown collects the steps that stop the components.
	Shutdown *shutdown.Stack
}

// ComponentLogger returns a logger that adds the attribute component=name.
func (e Env) ComponentLogger(name string) *slog.Logger { return e.Logger.With("component", name) }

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
	// DrainTimeout bounds the wait for in-flight HTTP requests.
	DrainTimeout = 10 * time.Second
	// clusterTimeout leaves time for the final snapshot.
	clusterTimeout = 60 * time.Second
)
