// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/tracing"

	"github.com/deucaliondb/deucalion/internal/node"
)

// startTracing runs Prometheus's tracing manager, which follows the tracing section of the
// configuration file. It calls applied after each configuration, which may have replaced the global
// tracer provider.
func startTracing(env node.Env, r *reloader, applied func()) {
	m := tracing.NewManager(env.ComponentLogger("tracing"))
	r.subscribe("tracing", func(c *config.Config) error {
		defer applied()
		return m.ApplyConfig(c)
	})
	go m.Run()                     // Run returns after Stop.
	env.Shutdown.DeferFunc(m.Stop) // Stop has its own timeout of 5 seconds.
}
