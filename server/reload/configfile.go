// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package reload

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/units"
	"github.com/prometheus/common/model"
	promconfig "github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"
	"go.yaml.in/yaml/v2"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/shipper"
	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/internal/redact"
	"github.com/deucaliondb/deucalion/internal/textfile"
	"github.com/deucaliondb/deucalion/server/configcheck"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// defaultMaxExemplars is Prometheus's default for storage.exemplars.max_exemplars. Unlike
// Prometheus, this server stores exemplars without a feature flag.
const defaultMaxExemplars = fsm.DefaultMaxExemplars

// DefaultWindow applies if the configuration has no out_of_order_time_window. Unlike Prometheus, a
// cluster needs a window, because the requests that wait for a new leader overtake each other. One
// hour is how far a sample may lag in any case, so it delays no upload.
const DefaultWindow = time.Hour

// noLevel is a placeholder default for runtime.log_level. It shows that the file does not set a
// level.
const noLevel promconfig.LogLevel = "unset"

// Config is the result of loading the configuration file once. It is immutable.
type Config struct {
	// File is the parsed file. Once the configuration has been applied, its external labels are
	// those that are in effect in the cluster.
	File     *promconfig.Config
	Jobs     []*promconfig.ScrapeConfig // includes those in scrape_config_files.
	Labels   labels.Labels              // external labels in this node's file.
	Policy   PolicyFile
	LogLevel string // runtime.log_level, or "" if the file does not set it.
	// SetsWindow reports whether the file sets out_of_order_time_window. If not, File has DefaultWindow.
	SetsWindow bool
	// SetsRetention reports whether the file sets storage.tsdb.retention.time.
	SetsRetention bool
	// Hash identifies the content of the file and of the files that it refers to. It should be the
	// same on all nodes.
	Hash string
	// Sum is the checksum that detects changes of the files. It is "" unless automatic reloads are
	// enabled.
	Sum string
	// Version is the number of the pushed configuration, or 0.
	Version uint64
	// Absent is set while a node with pushed configuration has none. File then holds the defaults,
	// with which the node neither monitors nor votes.
	Absent bool
}

// configLoader reads the configuration file.
type configLoader struct {
	file     FileConfig
	pushed   config.Dir // The directory of the pushed configuration, or "" if it is not used.
	policy   policyLoader
	bucket   string // path of the bucket file, or ""
	defaults prompatch.ConfigDefaults
	parser   parser.Parser
	logger   *slog.Logger

	startTimestamps bool
}

func newConfigLoader(o Options) configLoader {
	l := configLoader{
		file: o.File, defaults: configDefaults(o), startTimestamps: o.StartTimestamps, parser: o.Parser, logger: o.Logger,
		policy: policyLoader{path: o.PolicyFile, hasBucket: o.BucketFile != "", bucketRetention: o.BucketRetention},
		bucket: o.BucketFile,
	}
	if o.File.Pushed {
		l.pushed = config.DirIn(o.DataDir)
		l.file.Path, l.file.Optional = filepath.Join(l.pushed.Current(), config.MainFile), true
	}
	return l
}

// String names the source of the configuration for error messages.
func (l configLoader) String() string {
	if l.pushed != "" {
		return "--config.source=cluster"
	}
	return fmt.Sprintf("--config.file=%q", l.file.Path)
}

// usesDefaults reports whether the file is optional and does not exist.
func (l configLoader) usesDefaults() bool {
	_, err := os.Stat(l.file.Path)
	return errors.Is(err, os.ErrNotExist) && l.file.Optional
}

// load reads and validates the configuration file and all files that it refers to. Passwords are
// redacted from the returned error.
func (l configLoader) load() (*Config, error) {
	return l.loadWith(func(c *promconfig.Config) error {
		return rules.ParseFiles(c.RuleFiles, c.GlobalConfig.MetricNameValidationScheme, l.parser, l.logger)
	})
}

// reload is like load, but leaves the validation of the rule files to the running ruler, which parses
// only those that have changed.
func (l configLoader) reload() (*Config, error) {
	return l.loadWith(func(*promconfig.Config) error { return nil })
}

func (l configLoader) loadWith(checkRules func(*promconfig.Config) error) (_ *Config, err error) {
	defer func() {
		// The parser can panic, for example on a label larger than 16 MiB. A reload reaches every
		// node, so it must not crash the process.
		cause := recover()
		if cause != nil {
			err = fmt.Errorf("the configuration cannot be read: %v", cause)
		}
		err = redact.Error(err)
	}()
	path := l.file.Path
	if l.usesDefaults() {
		path = "" // Use the built-in defaults.
	}
	c := &Config{Absent: l.pushed != "" && path == ""}
	if l.pushed != "" && !c.Absent {
		c.Version = l.pushed.Version()
	}
	if l.file.AutoReload {
		// Compute the checksum first, so that a change during the load is detected later.
		c.Sum = l.checksum()
	}
	if path == "" {
		c.File, err = l.defaults.Load("", l.logger)
	} else {
		err = l.loadFile(path, c)
	}
	if err != nil {
		return nil, err
	}
	if !c.SetsWindow {
		tsdb := c.File.StorageConfig.TSDBConfig
		tsdb.OutOfOrderTimeWindowFlag, tsdb.OutOfOrderTimeWindow = model.Duration(DefaultWindow), DefaultWindow.Milliseconds()
	}
	if c.Jobs, err = c.File.GetScrapeConfigs(); err != nil {
		return nil, fmt.Errorf("scrape config files: %w", explainJobFiles(c.File.ScrapeConfigFiles, err))
	}
	if err := checkRules(c.File); err != nil {
		return nil, fmt.Errorf("rule files: %w", err)
	}
	if l.startTimestamps && c.File.StorageConfig.TSDBConfig.ChunkEncoding.Floats == promconfig.FloatChunkEncodingXOR {
		return nil, errors.New(`storage.tsdb.chunk_encoding.floats: "xor" chunks do not store start timestamps, which --enable-feature=st-storage asks for; use "xor2", or leave the setting out`)
	}
	if c.Policy, err = l.loadPolicy(c.RetentionTime()); err != nil {
		return nil, err
	}
	warnIgnored(c.File, l.logger)
	if c.File.Runtime.LogLevel == noLevel {
		c.File.Runtime.LogLevel = "info" // This is Prometheus's default, and the API shows it.
	} else {
		c.LogLevel = string(c.File.Runtime.LogLevel)
	}
	c.Labels = c.File.GlobalConfig.ExternalLabels
	if c.Labels.ByteSize() > storage.MaxLabelBytes {
		return nil, fmt.Errorf("external_labels are too long: more than %d bytes", storage.MaxLabelBytes)
	}
	// A node with its own files checks this only when it starts, which a bundle must never prevent.
	if l.pushed != "" && !c.Absent && l.bucket != "" && c.Labels.IsEmpty() {
		return nil, shipper.ErrNoLabels
	}
	c.Hash, err = hashFiles(path, slices.Concat(c.File.RuleFiles, c.File.ScrapeConfigFiles), c.Labels)
	return c, err
}

// loadPolicy loads the retention policy file and logs its warnings.
func (l configLoader) loadPolicy(local time.Duration) (PolicyFile, error) {
	policy, err := l.policy.load(local)
	for _, warning := range policy.Warnings {
		l.logger.Warn("The retention may be shorter than intended", "file", l.policy.path, "reason", warning)
	}
	return policy, err
}

// loadFile parses the configuration file itself into c. It also notes which keys the file sets, because
// Prometheus does not tell a default value from a missing key.
func (l configLoader) loadFile(path string, c *Config) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	file, err := l.defaults.Load(string(text), l.logger)
	if err != nil {
		err = fmt.Errorf("parsing YAML file %s: %w", path, err)
		return textfile.ExplainYAML(text, configcheck.ExplainDiscovery(err))
	}
	file.SetDirectory(filepath.Dir(path))
	var written struct {
		Storage struct {
			TSDB struct {
				Window    *model.Duration `yaml:"out_of_order_time_window"`
				Retention struct{ Time string }
			}
		}
	}
	_ = yaml.Unmarshal(text, &written) // Prometheus has accepted the same text.
	warning := expiry.MonthsWarning(written.Storage.TSDB.Retention.Time)
	if warning != "" {
		l.logger.Warn("The retention may be shorter than intended", "setting", "storage.tsdb.retention.time", "reason", warning)
	}
	c.File, c.SetsWindow, c.SetsRetention = file, written.Storage.TSDB.Window != nil, written.Storage.TSDB.Retention.Time != ""
	return nil
}

// explainJobFiles explains an error of GetScrapeConfigs, which reads the files itself and names the
// invalid one only in its message.
func explainJobFiles(patterns []string, err error) error {
	var text []byte
	for _, pattern := range patterns {
		paths, _ := filepath.Glob(pattern) // err reports an invalid pattern.
		for _, path := range paths {
			absolute, _ := filepath.Abs(path)
			if strings.HasPrefix(err.Error(), strconv.Quote(absolute)) {
				text, _ = os.ReadFile(path)
			}
		}
	}
	return textfile.ExplainYAML(text, configcheck.ExplainDiscovery(err))
}

// checksum returns the checksum of the configuration file and the files that it refers to, followed
// by those of the retention policy file and the bucket file.
func (l configLoader) checksum() string {
	s, err := promconfig.GenerateChecksum(l.file.Path)
	if err != nil {
		s = err.Error() // This counts as a change, and the reload reports the cause.
	}
	return s + l.policy.checksum() + bucketFileChecksum(l.bucket)
}

// hashFiles hashes the configuration file at path, the files that match patterns, and the external
// labels. The labels are included because they are the only place where environment variables are
// expanded. Unlike Prometheus's checksum, the hash ignores directory names, because nodes may keep
// identical files in different places.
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

// Settings returns the replicated settings that the configuration file determines.
func (c *Config) Settings() entry.Settings {
	s := entry.Settings{MaxExemplars: defaultMaxExemplars, ExternalLabels: c.Labels}
	s.OutOfOrderWindow = time.Duration(c.File.StorageConfig.TSDBConfig.OutOfOrderTimeWindow) * time.Millisecond
	exemplars := c.File.StorageConfig.ExemplarsConfig
	if exemplars != nil {
		s.MaxExemplars = max(exemplars.MaxExemplars, 0)
	}
	return s
}

// Runtime returns the runtime section. Its LogLevel is empty if the file does not set one.
func (c *Config) Runtime() promconfig.RuntimeConfig {
	section := c.File.Runtime
	section.LogLevel = promconfig.LogLevel(c.LogLevel)
	return section
}

// warnIgnored logs a warning for each setting in c that has no effect in Deucalion.
func warnIgnored(c *promconfig.Config, logger *slog.Logger) {
	tsdb := c.StorageConfig.TSDBConfig
	warn := func(name, reason string) {
		logger.Warn("This setting of the configuration file has no effect", "setting", name, "reason", reason)
	}
	if tsdb.StaleSeriesCompactionThreshold != 0 {
		warn("storage.tsdb.stale_series_compaction_threshold", "the whole memtable is flushed every 30 minutes")
	}
}

// configDefaults returns the values of the settings that the configuration file leaves out.
func configDefaults(o Options) prompatch.ConfigDefaults {
	d := prompatch.ConfigDefaults{
		LogLevel:           noLevel,
		Retention:          promconfig.TSDBRetentionConfig{Time: model.Duration(o.Retention.Time), Size: units.Base2Bytes(o.Retention.Size)},
		ExtraScrapeMetrics: o.ExtraScrapeMetrics,
		PreferProtobuf:     o.PreferProtobuf,
	}
	if d.PreferProtobuf {
		o.Logger.Info("Changed default scrape_protocols to prefer PrometheusProto format",
			"global.scrape_protocols", fmt.Sprint(promconfig.DefaultProtoFirstScrapeProtocols))
	}
	return d
}
