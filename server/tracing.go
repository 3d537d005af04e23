// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"errors"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/tracing"

	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/internal/redact"
	"github.com/deucaliondb/deucalion/server/configcheck"
	"github.com/deucaliondb/deucalion/server/reload"
)

// startTracing runs Prometheus's tracing manager, which follows the tracing section of the
// configuration file.
func startTracing(env environment, r *reload.Reloader) {
	logger := env.componentLogger("tracing")
	m := tracing.NewManager(logger)
	r.Add(reload.Subscriber{Name: "tracing", Partial: true, Prepare: reload.Checked(configcheck.Tracing, func(c *config.Config) error {
		defer prompatch.InstallTracerHook() // The manager may replace the global tracer provider.
		err := m.ApplyConfig(c)
		if err == nil {
			return nil
		}
		// The manager fails if it cannot flush its spans, for example to a collector that is down.
		// It has then stopped the old provider but still considers it installed, so uninstall it.
		logger.Warn("Failed to replace the tracer provider, retrying", "err", redact.Error(err))
		return errors.Join(m.ApplyConfig(&config.Config{}), m.ApplyConfig(c))
	})})
	go m.Run()                     // Run returns after Stop.
	env.shutdown.DeferFunc(m.Stop) // Stop has its own timeout of 5 seconds.
}
