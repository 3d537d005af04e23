// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package reload

import (
	"log/slog"
	"time"

	"github.com/prometheus/prometheus/promql/parser"
)

// Options name the files of a node, and hold the flags that affect how they are read.
type Options struct {
	File FileConfig
	// DataDir holds the pushed configuration.
	DataDir string
	// These paths are "" if the node has no such file.
	WebConfigFile, RolesFile, PolicyFile, BucketFile string

	// Retention applies if the configuration file sets none.
	Retention Retention
	// BucketRetention is how long blocks are kept in the bucket. 0 keeps them permanently.
	BucketRetention time.Duration
	// ExtraScrapeMetrics and PreferProtobuf change the defaults of the scrape jobs.
	ExtraScrapeMetrics, PreferProtobuf bool
	// StartTimestamps is set if the node stores start timestamps.
	StartTimestamps bool

	Parser parser.Parser
	Logger *slog.Logger
}

// FileConfig says how the Prometheus configuration file is loaded.
type FileConfig struct {
	// Path is the file. If neither Path nor Optional is set, the server reads prometheus.yml in the
	// working directory, if that file exists.
	Path string
	// Optional makes the server use Prometheus's built-in defaults if the file does not exist.
	Optional bool
	// Pushed makes the server ignore Path and Optional, and run the configuration that was pushed to
	// the cluster.
	Pushed bool
	// AutoReload reloads the file when it, or a file that it refers to, has changed. The files are
	// checked every AutoReloadInterval, but at most once per second.
	AutoReload         bool
	AutoReloadInterval time.Duration
}
