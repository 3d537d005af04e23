// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package reload

import (
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/prometheus/common/model"

	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/config/nodefiles"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/redact"
	"github.com/deucaliondb/deucalion/internal/textfile"
	"github.com/deucaliondb/deucalion/server/configcheck"
)

// FileChecker checks the files of a node without using the network or writing a file.
type FileChecker struct {
	// Report is called at least once for each file.
	Report func(kind, path string, err error)
	// Lint is called for each likely mistake that a node accepts, with promtool's name for the check.
	// It must not be nil.
	Lint func(check, kind, path, message string)
	// SyntaxOnly leaves out the files that the Prometheus configuration refers to.
	SyntaxOnly bool

	warn func(path, message string) // See configcheck.Checker.Warn.
}

// CheckRules checks the text of a rule file with the parser of o.
func (c FileChecker) CheckRules(o Options, path string, text []byte) {
	checker := configcheck.Checker{Parser: o.Parser, Logger: o.Logger, Lint: c.Lint}
	c.Report("rules", path, textfile.ExplainYAML(text, checker.Rules(path, text, model.UTF8Validation)))
}

// Check loads the files that o names, and the files that those refer to. It logs warnings.
// lookback is the lookback delta of queries.
func (c FileChecker) Check(o Options, lookback time.Duration) {
	o.Logger = redact.Logger(o.Logger)
	loader := newConfigLoader(o)
	if !loader.usesDefaults() {
		c.checkConfiguration(loader, model.Duration(lookback))
	}
	if path := o.WebConfigFile; path != "" {
		c.Report("web", path, web.CheckWebConfig(path))
	}
	if path := o.RolesFile; path != "" {
		_, err := openRolesFile(o, nil)
		c.Report("roles", path, err)
	}
	if path := o.PolicyFile; path != "" {
		_, err := loader.loadPolicy(o.Retention.Time)
		c.Report("retention policy", path, err)
	}
	if path := o.BucketFile; path != "" {
		text, err := os.ReadFile(path)
		if err == nil {
			err = bucket.CheckConfig(text, o.Logger)
		}
		c.Report("bucket", path, err)
	}
}

// checkConfiguration reports on the configuration file and on each file that it refers to.
func (c FileChecker) checkConfiguration(l configLoader, lookback model.Duration) {
	reportOwn := func(err error) { c.Report("configuration", l.file.Path, redact.Error(err)) }
	defer func() {
		if cause := recover(); cause != nil { // See load.
			reportOwn(fmt.Errorf("the configuration cannot be read: %v", cause))
		}
	}()
	var parsed Config
	err := l.loadFile(l.file.Path, &parsed)
	reportOwn(err)
	if err != nil {
		return
	}
	file := parsed.File
	warnIgnored(file, l.logger)
	valid := true
	var used []string
	checker := configcheck.Checker{Parser: l.parser, Logger: l.logger, Lint: c.Lint, Warn: c.warn, SyntaxOnly: c.SyntaxOnly}
	// A node checks a push with all files, and so does a check of the files in its own directory.
	checker.OffNode = c.warn == nil && !strings.HasPrefix(l.file.Path, nodefiles.NodeDir+"/")
	checker.Report = func(kind, path string, err error) {
		valid = valid && err == nil
		used = append(used, path)
		c.Report(kind, path, err)
	}
	reportOwn(checker.Check(file))
	if !c.SyntaxOnly && c.warn == nil { // The sender of a push has warned already.
		for _, warning := range config.SkippedRuleFiles(l.file.Path, file.RuleFiles, used) {
			l.logger.Warn(warning)
		}
	}
	// The remaining checks read other files. They stop at their first error, so they would only repeat
	// a failure of a single file.
	if c.SyntaxOnly || !valid {
		return
	}
	reportOwn(configcheck.Tracing(file))
	reportOwn(configcheck.RemoteStorage(file))
	l.policy, l.logger = policyLoader{}, slog.New(slog.DiscardHandler)
	loaded, err := l.load()
	if err != nil {
		reportOwn(err)
		return
	}
	for _, job := range loaded.Jobs {
		if lookback > 0 && job.ScrapeInterval >= lookback {
			c.Lint("too-long-scrape-interval", "configuration", l.file.Path, fmt.Sprintf(
				"job %q has a scrape interval of %s, so queries will show gaps; keep it below --query.lookback-delta, which is %s",
				job.JobName, job.ScrapeInterval, lookback))
		}
	}
}
