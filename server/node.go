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

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/internal/progress"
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
	Shutdown *Shutdown
}

// ComponentLogger returns a logger that adds the attribute component=name.
func (e Env) ComponentLogger(name string) *slog.Logger { return e.Logger.With("component", name) }
