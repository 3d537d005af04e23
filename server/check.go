// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"cmp"
	"fmt"
	"log/slog"
	"os"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/util/redact"
	"github.com/deucaliondb/deucalion/server/internal/configcheck"
	"github.com/deucaliondb/deucalion/server/internal/httpserver"
)

// CheckFiles loads the files that cfg names, and the files that those refer to, without using the
// network or writing a file. It calls report at least once for each file, and logs warnings.
func CheckFiles(cfg Config, report func(kind, path string, err error)) {
	cfg.Logger = redact.Logger(cmp.Or(cfg.Logger, slog.Default()))
	loader := newConfigLoader(&cfg)
	if !loader.usesDefaults() {
		loader.check(report)
	}
	if path := cfg.Web.ConfigFile; path != "" {
		report("web", path, httpserver.CheckWebConfig(path))
	}
	if path := cfg.Web.RolesFile; path != "" {
		_, err := openRolesFile(cfg.Web, cfg.Logger, nil)
		report("roles", path, err)
	}
	if path := cfg.Storage.RetentionPolicyFile; path != "" {
		_, err := loader.loadPolicy(cfg.Storage.retention().time)
		report("retention policy", path, err)
	}
	if path := cfg.LongTerm.ConfigFile; path != "" {
		text, err := os.ReadFile(path)
		if err == nil {
			err = bucket.CheckConfig(text, cfg.Logger)
		}
		report("bucket", path, err)
	}
}

// check reports on the configuration file and on each file that it refers to.
func (l configLoader) check(report func(kind, path string, err error)) {
	reportOwn := func(err error) { report("configuration", l.file.Path, redact.Error(err)) }
	defer func() {
		if cause := recover(); cause != nil { // See load.
			reportOwn(fmt.Errorf("the configuration cannot be read: %v", cause))
		}
	}()
	file, err := l.loadFile(l.file.Path)
	reportOwn(err)
	if err != nil {
		return
	}
	warnIgnored(file, l.logger)
	valid := true
	checker := configcheck.Checker{Parser: l.parser, Logger: l.logger, Report: func(kind, path string, err error) {
		valid = valid && err == nil
		report(kind, path, err)
	}}
	reportOwn(checker.Check(file))
	// These stop at their first error, so they would only repeat a failure of a single file.
	if valid {
		l.policy, l.logger = policyLoader{}, slog.New(slog.DiscardHandler)
		_, err = l.load()
		reportOwn(err)
		reportOwn(checkTracing(file))
		reportOwn(configcheck.RemoteStorage(file))
	}
}
