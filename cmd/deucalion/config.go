// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	promruntime "github.com/prometheus/prometheus/util/runtime"

	"github.com/deucaliondb/deucalion/fsm/entry"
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

// loadConfig reads and checks the configuration file with all files that it names. Its errors quote no passwords.
func loadConfig(o *options, parse parser.Parser, logger *slog.Logger) (_ *configuration, err error) {
	defer func() {
		if cause := recover(); cause != nil { // of a label above 16 MiB, for one; a reload must not end each node of a cluster
			err = fmt.Errorf("the configuration cannot be read: %v", cause)
		}
		err = redact.Error(err)
	}()
	path := o.configFile
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) && !o.configFileSet {
		path = "" // the default name, and no such file: the built-in defaults
	}
	c := &configuration{}
	if o.autoReload {
		c.sum = o.checksum(logger) // first: what changes from now on is found
	}
	if path == "" {
		c.file, err = config.Load("", logger)
	} else {
		c.file, err = config.LoadFile(path, false, logger)
	}
	if err != nil {
		return nil, err
	}
	if _, err := c.file.GetScrapeConfigs(); err != nil {
		return nil, fmt.Errorf("scrape config files: %w", err)
	}
	if err := rules.ParseFiles(c.file.RuleFiles, c.file.GlobalConfig.MetricNameValidationScheme, parse, logger); err != nil {
		return nil, fmt.Errorf("rule files: %w", err)
	}
	if o.features.has("st-storage") && c.file.StorageConfig.TSDBConfig.ChunkEncoding.Floats == config.FloatChunkEncodingXOR {
		return nil, errors.New(`storage.tsdb.chunk_encoding.floats: "xor" chunks do not store start timestamps, which --enable-feature=st-storage asks for; use "xor2", or leave the setting out`)
	}
	warnIgnored(c.file, logger)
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
func (o *options) checksum(logger *slog.Logger) string {
	s, err := config.GenerateChecksum(o.configFile)
	if err != nil {
		logger.Error("Cannot tell whether the configuration has changed", "err", err)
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

// retention is the limits of the file, or the flags' where it has none, see setConfigDefaults. dir is on the file system
// that a percentage is of.
func (c *configuration) retention(dir string) keep {
	r := c.file.StorageConfig.TSDBConfig.Retention
	out := keep{time: time.Duration(r.Time), size: int64(r.Size)}
	if r.Percentage > 0 {
		if total := promruntime.FsSize(dir); total > 0 {
			out.size = int64(float64(total) * r.Percentage / 100)
		}
	}
	if out.time < 0 { // more than 292 years overflow; Prometheus makes them 100
		out.time = maxRetention
	}
	return out
}

// applyRuntime puts the runtime section of the configuration in force. The level of the command line counts while the
// file has none. Like Prometheus, GOGC is 75 unless the environment or the file say otherwise, and is shown in the
// environment for /api/v1/status/runtimeinfo.
func (c *configuration) applyRuntime(o *options) error {
	if err := o.log.Level.Set(cmp.Or(c.logLevel, o.logLevel)); err != nil {
		return err
	}
	percent := c.file.Runtime.GoGC
	debug.SetGCPercent(percent)
	if percent < 0 {
		return os.Setenv("GOGC", "off")
	}
	return os.Setenv("GOGC", strconv.Itoa(percent))
}

// floatEncoding is that of new blocks: the file's, or that of the features.
func (o *options) floatEncoding(c *config.Config) chunkenc.Encoding {
	switch c.StorageConfig.TSDBConfig.ChunkEncoding.Floats {
	case config.FloatChunkEncodingXOR:
		return chunkenc.EncXOR
	case config.FloatChunkEncodingXOR2:
		return chunkenc.EncXOR2
	}
	if o.features.has("xor2-encoding") || o.features.has("st-storage") {
		return chunkenc.EncXOR2
	}
	return chunkenc.EncXOR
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
