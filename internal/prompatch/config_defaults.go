// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"log/slog"
	"sync"

	"github.com/prometheus/prometheus/config"
)

// ConfigDefaults holds the values that apply where a configuration file does not set its own. Its
// methods are safe for concurrent use, even with different defaults, but must not run concurrently
// with direct calls to config.Load or config.LoadFile.
//
// Why: some flags change the defaults of the configuration file, and package config reads its
// defaults only from package variables. Prometheus's main function overwrites them at startup.
// ConfigDefaults overwrites them only while it loads a file, so that servers with different flags
// can share a process.
//
// Relies on: package config reading DefaultConfig, DefaultGlobalConfig, DefaultRuntimeConfig and
// DefaultTSDBRetentionConfig during Load, and not afterwards.
//
// If that changes: the flags for retention, log level and some features would be ignored.
//
// Tests: TestConfigDefaults.
//
// Upstream fix: a variant of config.Load that takes the defaults as a parameter.
type ConfigDefaults struct {
	// LogLevel is the default log level in the runtime section.
	LogLevel config.LogLevel
	// Retention is the default of storage.tsdb.retention.
	Retention config.TSDBRetentionConfig
	// ExtraScrapeMetrics enables global.extra_scrape_metrics by default.
	ExtraScrapeMetrics bool
	// PreferProtobuf puts PrometheusProto first in the default global.scrape_protocols.
	PreferProtobuf bool
}

// configDefaultsMu protects the package variables of package config.
var configDefaultsMu sync.Mutex

// Load is like config.Load, with the defaults in d.
func (d ConfigDefaults) Load(text string, logger *slog.Logger) (*config.Config, error) {
	restore := d.set()
	defer restore()
	return config.Load(text, logger)
}

// set locks and overwrites the package variables. The returned function restores and unlocks them.
func (d ConfigDefaults) set() (restore func()) {
	configDefaultsMu.Lock()
	all, global := config.DefaultConfig, config.DefaultGlobalConfig
	runtime, retention := config.DefaultRuntimeConfig, config.DefaultTSDBRetentionConfig

	config.DefaultRuntimeConfig.LogLevel = d.LogLevel
	config.DefaultTSDBRetentionConfig = d.Retention
	if d.ExtraScrapeMetrics {
		config.DefaultGlobalConfig.ExtraScrapeMetrics = new(true)
	}
	if d.PreferProtobuf {
		config.DefaultGlobalConfig.ScrapeProtocols = config.DefaultProtoFirstScrapeProtocols
	}
	config.DefaultConfig.Runtime = config.DefaultRuntimeConfig
	config.DefaultConfig.GlobalConfig = config.DefaultGlobalConfig

	return func() {
		config.DefaultConfig, config.DefaultGlobalConfig = all, global
		config.DefaultRuntimeConfig, config.DefaultTSDBRetentionConfig = runtime, retention
		configDefaultsMu.Unlock()
	}
}
