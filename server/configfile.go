// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/alecthomas/units"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/internal/util/redact"
	"github.com/deucaliondb/deucalion/storage"
)

// defaultMaxExemplars is Prometheus's default of the same setting; there it needs a feature flag to count at all.
const defaultMaxExemplars = 100_000

// noLevel is the log level of a file that sets none.
const noLevel config.LogLevel = "unset"

// configuration is what one reading of the configuration file gave. It is not changed afterwards.
type configuration struct {
	file     *config.Config // with the external labels that are in force, once it is applied
	labels   labels.Labels  // the external labels that the file gives this node
	logLevel string         // of the runtime section; "" if the file does not set it
	hash     string         // of what all nodes should have alike: the file and those that it names
	sum      string         // tells whether the files have changed; "" without --config.auto-reload
}

// configLoader reads the configuration file.
type configLoader struct {
	file     FileConfig
	defaults prompatch.ConfigDefaults
	features Features
	parser   parser.Parser
	logger   *slog.Logger
}

// load reads and checks the configuration file with all files that it names. Its errors quote no passwords.
func (l configLoader) load() (_ *configuration, err error) {
	defer func() {
		if cause := recover(); cause != nil { // of a label above 16 MiB, for one; a reload must not end each node of a cluster
			err = fmt.Errorf("the configuration cannot be read: %v", cause)
		}
		err = redact.Error(err)
	}()
	path := l.file.Path
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) && l.file.Optional {
		path = "" // the default name, and no such file: the built-in defaults
	}
	c := &configuration{}
	if l.file.AutoReload {
		c.sum = l.checksum() // first: what changes from now on is found
	}
	if path == "" {
		c.file, err = l.defaults.Load("", l.logger)
	} else {
		c.file, err = l.defaults.LoadFile(path, l.logger)
	}
	if err != nil {
		return nil, err
	}
	if _, err := c.file.GetScrapeConfigs(); err != nil {
		return nil, fmt.Errorf("scrape config files: %w", err)
	}
	if err := rules.ParseFiles(c.file.RuleFiles, c.file.GlobalConfig.MetricNameValidationScheme, l.parser, l.logger); err != nil {
		return nil, fmt.Errorf("rule files: %w", err)
	}
	if l.features.has("st-storage") && c.file.StorageConfig.TSDBConfig.ChunkEncoding.Floats == config.FloatChunkEncodingXOR {
		return nil, errors.New(`storage.tsdb.chunk_encoding.floats: "xor" chunks do not store start timestamps, which --enable-feature=st-storage asks for; use "xor2", or leave the setting out`)
	}
	warnIgnored(c.file, l.logger)
	if c.file.Runtime.LogLevel == noLevel {
		c.file.Runtime.LogLevel = "info" // the library's default, which the API shows
	} else {
		c.logLevel = string(c.file.Runtime.LogLevel)
	}
	c.labels = c.file.GlobalConfig.ExternalLabels
	if c.labels.ByteSize() > storage.MaxLabelBytes {
		return nil, fmt.Errorf("external_labels are too long: more than %d bytes", storage.MaxLabelBytes)
	}
	c.hash, err = hashFiles(path, slices.Concat(c.file.RuleFiles, c.file.ScrapeConfigFiles), c.labels)
	return c, err
}

// checksum is of the configuration file and the files that it names, or "" if they cannot be read.
func (l configLoader) checksum() string {
	s, err := config.GenerateChecksum(l.file.Path)
	if err != nil {
		l.logger.Error("Cannot tell whether the configuration has changed", "err", err)
	}
	return s
}

// hashFiles hashes the content of the configuration file and of the files that the patterns match, and the external labels:
// in them, and nowhere else, variables of the environment are expanded. Unlike Prometheus's own checksum it leaves
// directories out: nodes may keep equal files in different places.
func hashFiles(path string, patterns []string, external labels.Labels) (string, error) {
	if path == "" {
		return "none", nil
	}
	files := []string{path}
	for _, p := range patterns {
		matches, err := filepath.Glob(p)
		if err != nil {
			return "", err
		}
		files = append(files, matches...)
	}
	h := sha256.New()
	for i, f := range files {
		text, err := os.ReadFile(f)
		if err != nil {
			return "", err
		}
		name := filepath.Base(f)
		if i == 0 {
			name = ""
		}
		fmt.Fprintf(h, "%s\x00%d\x00%s", name, len(text), text)
	}
	fmt.Fprint(h, external)
	return hex.EncodeToString(h.Sum(nil))[:16], nil
}

// settings returns the replicated settings that the configuration file determines.
func (c *configuration) settings() entry.Settings {
	s := entry.Settings{MaxExemplars: defaultMaxExemplars, ExternalLabels: c.labels}
	s.OutOfOrderWindow = time.Duration(c.file.StorageConfig.TSDBConfig.OutOfOrderTimeWindow) * time.Millisecond
	if exemplars := c.file.StorageConfig.ExemplarsConfig; exemplars != nil {
		s.MaxExemplars = max(exemplars.MaxExemplars, 0)
	}
	return s
}

// warnIgnored tells the operator which settings of the file have no effect here.
func warnIgnored(c *config.Config, logger *slog.Logger) {
	tsdb := c.StorageConfig.TSDBConfig
	warn := func(name, why string) {
		logger.Warn("This setting of the configuration file has no effect", "setting", name, "reason", why)
	}
	if tsdb.StaleSeriesCompactionThreshold != 0 {
		warn("storage.tsdb.stale_series_compaction_threshold", "a memtable is frozen as a whole every 30 minutes")
	}
}

// configDefaults returns the values of the settings that the configuration file leaves out.
func configDefaults(cfg *Config) prompatch.ConfigDefaults {
	retention := cfg.Storage.retention()
	d := prompatch.ConfigDefaults{
		LogLevel:           noLevel,
		Retention:          config.TSDBRetentionConfig{Time: model.Duration(retention.time), Size: units.Base2Bytes(retention.size)},
		ExtraScrapeMetrics: cfg.Features.has("extra-scrape-metrics"),
		PreferProtobuf:     cfg.Features.has("created-timestamp-zero-ingestion") || cfg.Features.has("st-storage"),
	}
	if d.PreferProtobuf {
		cfg.Logger.Info("Changed default scrape_protocols to prefer PrometheusProto format",
			"global.scrape_protocols", fmt.Sprint(config.DefaultProtoFirstScrapeProtocols))
	}
	return d
}
