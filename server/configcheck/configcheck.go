// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package configcheck checks the files that a Prometheus configuration refers to, one at a
// time. It uses no network and writes no file.
//
// rolloutcheck.Status compares the configurations of running nodes.
package configcheck

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"strings"

	common "github.com/prometheus/common/config"
	promconfig "github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/logging"
	"go.yaml.in/yaml/v2"
	"golang.org/x/sys/unix"

	"github.com/deucaliondb/deucalion/cluster/config/nodefiles"
	"github.com/deucaliondb/deucalion/internal/textfile"
	"github.com/deucaliondb/deucalion/monitor/remote"
)

// Checker passes the result for each file to Report.
type Checker struct {
	Parser parser.Parser
	Logger *slog.Logger
	Report func(kind, path string, err error)
	// Lint receives the likely mistakes that a node accepts, each with promtool's name for the check.
	Lint func(check, kind, path, message string)
	// Warn, if not nil, receives the warnings about single files in place of Logger.
	Warn func(path, message string)
	// SyntaxOnly leaves out the files that a configuration refers to.
	SyntaxOnly bool
	// OffNode leaves out the files for the nodes' own monitoring if this machine lacks them.
	OffNode bool
}

// skips reports whether path is left out because of OffNode.
func (c Checker) skips(path string) bool {
	return c.OffNode && nodefiles.IsForMonitoring(path) && unix.Access(path, unix.R_OK) != nil
}

// NoMatch is the warning about a pattern that matches no file.
const NoMatch = "No file matches the pattern"

// warn reports a likely mistake with path. In the log, path is the value of key.
func (c Checker) warn(message, kind, key, path string) {
	if c.Warn != nil {
		c.Warn(path, message)
		return
	}
	c.Logger.Warn(message, "kind", kind, key, path)
}

var escapeGlob = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`)

// Check reports on the files that cfg refers to, and returns the errors in cfg's own HTTP clients and
// static targets.
func (c Checker) Check(cfg *promconfig.Config) error {
	targetsErr := errors.Join(c.scrapeTargets(cfg.ScrapeConfigs), c.alertmanagers(cfg.AlertingConfig.AlertmanagerConfigs))
	if c.SyntaxOnly {
		return targetsErr
	}
	c.eachFile("rules", cfg.RuleFiles, true, func(path string, text []byte) error {
		return c.Rules(path, text, cfg.GlobalConfig.MetricNameValidationScheme)
	})
	c.eachFile("scrape configs", cfg.ScrapeConfigFiles, false, func(path string, _ []byte) error {
		one := *cfg
		one.ScrapeConfigFiles = []string{escapeGlob.Replace(path)}
		jobs, err := one.GetScrapeConfigs()
		if err != nil {
			return ExplainDiscovery(err)
		}
		jobs = jobs[len(cfg.ScrapeConfigs):]
		return errors.Join(c.scrapeTargets(jobs), c.walk(reflect.ValueOf(jobs), "scrape_configs"))
	})
	return errors.Join(targetsErr, c.walk(reflect.ValueOf(cfg), ""))
}

// eachFile checks the files that match patterns. A pattern without a match is a warning, unless
// required is set and the pattern has no wildcard.
func (c Checker) eachFile(kind string, patterns []string, required bool, check func(path string, text []byte) error) {
	for _, pattern := range patterns {
		paths, err := filepath.Glob(pattern)
		switch {
		case err != nil:
			c.Report(kind, pattern, err)
		case len(paths) > 0, c.skips(pattern):
		case required && !strings.ContainsAny(pattern, "*?["):
			paths = []string{pattern}
		default:
			c.warn(NoMatch, kind, "pattern", pattern)
		}
		for _, path := range paths {
			text, err := os.ReadFile(path)
			if err == nil {
				err = textfile.ExplainYAML(text, check(path, text))
			}
			c.Report(kind, path, err)
		}
	}
}

// RemoteStorage checks remote_write and remote_read as a node does. It leaves out the logins of cloud
// providers, whose clients ask a metadata service for credentials when they are created.
func RemoteStorage(cfg *promconfig.Config) error {
	offline := *cfg
	offline.RemoteWriteConfigs = nil
	for _, original := range cfg.RemoteWriteConfigs {
		rw := *original
		// Sections that differ only in their login must not become duplicates.
		identity, err := yaml.Marshal(original)
		if err != nil {
			return err
		}
		rw.Headers = map[string]string{"Section": string(identity)}
		rw.SigV4Config, rw.AzureADConfig, rw.GoogleIAMConfig = nil, nil, nil
		offline.RemoteWriteConfigs = append(offline.RemoteWriteConfigs, &rw)
	}
	return errors.Join(remote.CheckWriteConfig(&offline), remote.CheckReadConfig(cfg))
}

// Tracing returns an error if the files in the tracing section cannot be loaded.
func Tracing(c *promconfig.Config) (err error) {
	t := c.TracingConfig
	if t.Endpoint != "" && !t.Insecure {
		_, err = common.NewTLSConfig(&t.TLSConfig)
	}
	return err
}

// LogFile returns an error if a query log or a scrape failure log cannot be opened.
func LogFile(path string) error {
	if path == "" {
		return nil
	}
	l, err := logging.NewJSONFileLogger(path)
	if err != nil {
		return err
	}
	return l.Close()
}
