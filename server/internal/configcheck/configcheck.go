// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package configcheck checks the files that a Prometheus configuration refers to, one at a time.
// It uses no network and writes no file.
package configcheck

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"
	"go.yaml.in/yaml/v2"

	"github.com/deucaliondb/deucalion/internal/rulegroups"
	"github.com/deucaliondb/deucalion/internal/util/redact"
	"github.com/deucaliondb/deucalion/internal/util/yamlfile"
	"github.com/deucaliondb/deucalion/monitor/remotestore"
	"github.com/deucaliondb/deucalion/storage"
)

// Checker passes the result for each file to Report.
type Checker struct {
	Parser parser.Parser
	Logger *slog.Logger
	Report func(kind, path string, err error)
}

var escapeGlob = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`)

// Check reports on the files that cfg refers to, and returns the errors in cfg's own HTTP clients.
func (c Checker) Check(cfg *config.Config) error {
	c.eachFile("rules", cfg.RuleFiles, true, func(path string, _ []byte) error {
		groups, errs := rulefmt.ParseFile(path, false, cfg.GlobalConfig.MetricNameValidationScheme, c.Parser, c.Logger)
		if len(errs) > 0 {
			return errors.Join(errs...)
		}
		return rulegroups.CheckTemplateSizes(groups, storage.MaxLabelBytes)
	})
	c.eachFile("scrape configs", cfg.ScrapeConfigFiles, false, func(path string, _ []byte) error {
		one := *cfg
		one.ScrapeConfigFiles = []string{escapeGlob.Replace(path)}
		jobs, err := one.GetScrapeConfigs()
		if err != nil {
			return ExplainDiscovery(err)
		}
		return c.walk(reflect.ValueOf(jobs[len(cfg.ScrapeConfigs):]), "scrape_configs")
	})
	return c.walk(reflect.ValueOf(cfg), "")
}

// eachFile checks the files that match patterns. A pattern without a match is a warning, unless
// required is set and the pattern has no wildcard.
func (c Checker) eachFile(kind string, patterns []string, required bool, check func(path string, text []byte) error) {
	for _, pattern := range patterns {
		paths, err := filepath.Glob(pattern)
		switch {
		case err != nil:
			c.Report(kind, pattern, err)
		case len(paths) > 0:
		case required && !strings.ContainsAny(pattern, "*?["):
			paths = []string{pattern}
		default:
			c.Logger.Warn("No file matches the pattern", "kind", kind, "pattern", pattern)
		}
		for _, path := range paths {
			text, err := os.ReadFile(path)
			if err == nil {
				err = yamlfile.Explain(text, redact.Error(check(path, text)))
			}
			c.Report(kind, path, err)
		}
	}
}

// checkTargets decodes a file as Prometheus's file discovery does, which exports no such function.
func checkTargets(path string, text []byte) error {
	unmarshal := yaml.UnmarshalStrict
	if strings.EqualFold(filepath.Ext(path), ".json") {
		unmarshal = json.Unmarshal
	}
	var groups []*targetgroup.Group
	if err := unmarshal(text, &groups); err != nil {
		if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
			if strings.HasPrefix(string(text), "\ufeff") {
				return errors.New("JSON must not start with a byte order mark; save the file as UTF-8 without BOM")
			}
			return fmt.Errorf("line %d: %w", 1+strings.Count(string(text[:syntax.Offset]), "\n"), err)
		}
		return err
	}
	if i := slices.Index(groups, nil); i >= 0 {
		return fmt.Errorf("target group %d is empty", i+1)
	}
	return nil
}

// RemoteStorage checks remote_write and remote_read as a node does. It leaves out the logins of cloud
// providers, whose clients ask a metadata service for credentials when they are created.
func RemoteStorage(cfg *config.Config) error {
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
	return errors.Join(remotestore.CheckWriteConfig(&offline), remotestore.CheckReadConfig(cfg))
}
