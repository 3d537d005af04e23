// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"crypto/sha256"
	"fmt"
	"log/slog"
	"net/url"
	"path/filepath"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/deucaliondb/deucalion/cluster/rollout"
)

// loadedConfig is a configuration together with the contents of its rule files at the time it was
// loaded. A node that becomes the leader later must not pick up edits that were never reloaded.
type loadedConfig struct {
	conf           *config.Config
	externalURL    *url.URL
	relabelingHash string // See hashAlertRelabeling.
	ruleSet
	loaded *loadedConfig // In a result of effectiveConfig, the contents of the files.
}

// reloadConfig reads the rule files of c, and validates them and the alerting section. It takes the
// unchanged files from previous.
func reloadConfig(previous *ruleSet, c *config.Config, external *url.URL, p parser.Parser, logger *slog.Logger) (_ *loadedConfig, err error) {
	defer func() {
		// A label larger than 16 MiB causes a panic, and a reload reaches every node.
		if cause := recover(); cause != nil {
			err = fmt.Errorf("the rule files cannot be read: %v", cause)
		}
	}()
	out := &loadedConfig{conf: c, externalURL: external, relabelingHash: hashAlertRelabeling(c.AlertingConfig), ruleSet: ruleSet{
		groups: map[string]*rulefmt.RuleGroups{}, sums: map[string][sha256.Size]byte{}, scheme: c.GlobalConfig.MetricNameValidationScheme,
		interval: time.Duration(c.GlobalConfig.EvaluationInterval), queryOffset: time.Duration(c.GlobalConfig.RuleQueryOffset),
	}}
	for _, pattern := range c.RuleFiles {
		files, err := filepath.Glob(pattern)
		if err != nil {
			return nil, fmt.Errorf("rule files %q: %w", pattern, err)
		}
		for _, file := range files {
			if out.groups[file] != nil {
				continue
			}
			if err := out.addFile(file, previous, p, logger); err != nil {
				return nil, fmt.Errorf("rule file %q: %w", file, err)
			}
		}
	}
	if out.hasSameContent(previous) {
		out.hash = previous.hash
	} else if out.hash, err = out.computeHash(p); err != nil {
		return nil, err
	}
	// A running notifier loses its queues if it cannot create a client, for example because a
	// certificate file is missing.
	if _, err := newEndpoints(c.AlertingConfig, nil); err != nil {
		return nil, fmt.Errorf("notifier: %w", err)
	}
	return out, nil
}

// Load implements rules.GroupLoader. It returns the file's contents as of the last reload, and the
// stored groups whose namespace has that name.
func (t *term) Load(file string, _ bool, _ model.ValidationScheme) (*rulefmt.RuleGroups, []error) {
	if g := t.sources.Load().groups[file]; g != nil {
		return g, nil
	}
	return nil, []error{fmt.Errorf("rule file %q is not part of the configuration", file)}
}

// Parse implements rules.GroupLoader.
func (t *term) Parse(expr string) (parser.Expr, error) { return t.ruler.opts.Parser.ParseExpr(expr) }

// hashAlertRelabeling returns a hash of the distinct sequences of alert_relabel_configs that apply
// to the Alertmanagers of c. It returns rollout.Abstain if c has no Alertmanagers, because such a leader sends
// alerts through its peers, which apply their own rules.
//
// The hash is separate from that of the rules, so that nodes which each add a label of their own to
// alerts still have a majority for their rules.
func hashAlertRelabeling(c config.AlertingConfig) string {
	var hashes []string
	for _, am := range c.AlertmanagerConfigs {
		hashes = append(hashes, rollout.HashRelabeling(slices.Concat(c.AlertRelabelConfigs, am.AlertRelabelConfigs)))
	}
	if len(hashes) == 0 {
		return rollout.Abstain
	}
	slices.Sort(hashes)
	sum := sha256.Sum256(fmt.Append(nil, slices.Compact(hashes)))
	return fmt.Sprintf("%x", sum[:8])
}

// PrepareConfig reads the rule files and validates c, without changing anything. It also rejects a
// configuration that would stop a stored group. Followers keep the contents of the files in case
// they become the leader.
//
// apply applies the rule files, as PrepareConfig has read them, and the global and alerting
// sections. It takes c, or a copy with other external labels, and may be called repeatedly. It
// blocks while a term is starting. On error, the previous configuration stays in effect. The
// previous rules and alert relabeling also stay until a majority of the voters has the new ones.
func (r *Ruler) PrepareConfig(c *config.Config, externalURL *url.URL) (apply func(*config.Config) error, _ error) {
	previous := &ruleSet{}
	if running := r.config.Load(); running != nil {
		previous = &running.loaded.ruleSet
	}
	loaded, err := reloadConfig(previous, c, externalURL, r.opts.Parser, r.logger)
	if err != nil {
		return nil, err
	}
	return func(c *config.Config) error {
		relabeled := *loaded
		relabeled.conf = c
		return r.applyLoaded(&relabeled)
	}, r.stored.checkReload(r.config.Load(), loaded)
}
