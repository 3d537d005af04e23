// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

// This file loads the groups that the rules API has stored in the replicated state. They are the
// same on all nodes, so they are no part of the hashes that the nodes compare.

// maxUpdatePause limits the pause between two updates of the stored groups.
const maxUpdatePause = time.Second

// ValidateStored returns an error unless this node could evaluate g as a stored group.
func (r *Ruler) ValidateStored(g rulestore.Group) error {
	cfg := r.config.Load()
	if cfg == nil {
		return errors.New("this node has not loaded its configuration yet")
	}
	if cfg.groups[g.Namespace] != nil {
		return errors.New("the namespace is the path of a rule file; choose another namespace")
	}
	return validateStored(g, cfg.conf.GlobalConfig.MetricNameValidationScheme, r.opts.Parser)
}

func validateStored(g rulestore.Group, scheme model.ValidationScheme, p parser.Parser) error {
	if err := g.Validate(scheme, p); err != nil {
		return err
	}
	return checkTemplateSizes(&rulefmt.RuleGroups{Groups: []rulefmt.RuleGroup{g.Prometheus()}})
}

// FileGroups returns the groups of this node's rule files that id selects, whether or not this node
// evaluates them. The path of a file is its namespace.
func (r *Ruler) FileGroups(id rulestore.ID) (groups []rulestore.Group) {
	cfg := r.config.Load()
	if cfg == nil {
		return nil
	}
	for _, file := range cfg.files {
		for _, g := range cfg.groups[file].Groups {
			if id.Selects(rulestore.ID{Namespace: file, Name: g.Name}) {
				groups = append(groups, rulestore.FromPrometheus(file, g))
			}
		}
	}
	return groups
}

// storedChanged returns a channel that is closed at the next change of the stored groups.
func (r *Ruler) storedChanged() <-chan struct{} {
	return r.opts.Watcher.Changed(rulestore.Stored.Prefix())
}

// applyStored loads the stored groups, and makes the current term evaluate them. Followers load them
// too, so that they report a group that they cannot load before they become the leader.
func (r *Ruler) applyStored() {
	r.applyMu.Lock()
	defer r.applyMu.Unlock()
	if cfg := r.config.Load(); cfg != nil {
		r.stored.report(cfg)
	}
	if t := r.current.Load(); t != nil {
		if err := t.update(); err != nil {
			r.metrics.failures.Inc()
			r.logger.Error("Cannot apply the stored rule groups, restarting rule evaluation", "err", err)
			t.requestRestart()
		}
	}
}

// sources holds the groups of the rule files together with the stored groups. The namespace of a
// stored group serves as its file name, because Grafana matches the two.
type sources struct {
	interval  time.Duration                  // The default for the groups.
	groups    map[string]*rulefmt.RuleGroups // By file name.
	isStored  map[string]bool                // Has the key of every group in groups.
	stateKeys map[string]string              // By the same keys. See identity.go.
	stored    []rulestore.Status             // Includes the groups that could not be loaded.
}

// storedLoader decodes and validates the stored groups. Safe for concurrent use.
type storedLoader struct {
	state   kv.Reader
	parser  parser.Parser
	logger  *slog.Logger
	metrics *rulerMetrics
	failed  atomic.Int64 // The number of groups that cannot be loaded.
	// hasAlerts is whether any group in effect, stored or from a file, has an alerting rule.
	hasAlerts atomic.Bool

	mu       sync.Mutex // Protects the fields below.
	cache    map[string]loadResult
	reported map[rulestore.Status]bool // The failures that have been logged.
}

// loadResult is the result of decoding a stored value and validating it under a naming scheme.
type loadResult struct {
	value  []byte
	scheme model.ValidationScheme
	group  rulefmt.RuleGroup
	err    error
}

// report updates the metrics, and logs each new failure to load a group.
func (l *storedLoader) report(cfg *loadedConfig) {
	loaded := l.load(cfg)
	all, failed := loaded.stored, map[rulestore.Status]bool{}
	l.hasAlerts.Store(loaded.hasAlertingRules())
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range all {
		if s.Error == "" {
			continue
		}
		if failed[s] = true; !l.reported[s] {
			l.logger.Error("Cannot load a stored rule group; it is not evaluated while this node is the leader",
				"namespace", s.Namespace, "group", s.Name, "err", s.Error)
		}
	}
	l.reported = failed
	l.failed.Store(int64(len(failed)))
	l.metrics.stored.Set(float64(len(all)))
	l.metrics.storedFailed.Set(float64(len(failed)))
}

// check is the health check that lets a node that can load all stored groups take over as the leader.
func (l *storedLoader) check() health.Result {
	if n := l.failed.Load(); n > 0 {
		return health.Degradedf("it cannot load %d of the stored rule groups; see its log, and compare its --enable-feature flags with the other nodes", n)
	}
	return health.OK()
}

// checkReload returns an error for each stored group that can be loaded now, but not with cfg. A
// group that fails already blocks neither a reload nor a start, because it can only be corrected
// through a running node.
func (l *storedLoader) checkReload(running, cfg *loadedConfig) error {
	if running == nil {
		return nil
	}
	failing := map[rulestore.ID]bool{}
	for _, s := range l.load(running).stored {
		failing[s.ID] = s.Error != ""
	}
	var errs []error
	for _, s := range l.load(cfg).stored {
		if s.Error != "" && !failing[s.ID] {
			errs = append(errs, fmt.Errorf("stored rule group %q in namespace %q would stop; change or delete it first: %s", s.Name, s.Namespace, s.Error))
		}
	}
	return errors.Join(errs...)
}

// load returns the groups of cfg and the stored groups that can be evaluated beside them.
func (l *storedLoader) load(cfg *loadedConfig) *sources {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := &sources{interval: cfg.interval, groups: map[string]*rulefmt.RuleGroups{}, isStored: map[string]bool{}}
	for file, content := range cfg.groups {
		out.groups[file] = &rulefmt.RuleGroups{Groups: slices.Clip(content.Groups)}
		for _, g := range content.Groups {
			out.isStored[rules.GroupKey(file, g.Name)] = false
		}
	}
	values, cache := kv.Snapshot(l.state.Values(rulestore.Stored.Prefix())), map[string]loadResult{}
	for _, storedKey := range rulestore.Stored.IDs(values) {
		result := l.loadGroup(values, storedKey, cfg.conf.GlobalConfig.MetricNameValidationScheme)
		cache[storedKey] = result
		status := rulestore.Status{ID: rulestore.ParseKey(storedKey)}
		key := rules.GroupKey(status.Namespace, status.Name)
		switch _, taken := out.isStored[key]; {
		case result.err != nil:
			status.Error = result.err.Error()
		case taken: // A rule file can be added after the group, or exist on one node only.
			status.Error = fmt.Sprintf("another group has the same file name and group name (%q); rename one of them", key)
		default:
			if out.groups[status.Namespace] == nil {
				out.groups[status.Namespace] = &rulefmt.RuleGroups{}
			}
			file := out.groups[status.Namespace]
			file.Groups, out.isStored[key] = append(file.Groups, result.group), true
		}
		out.stored = append(out.stored, status)
	}
	l.cache = cache
	return out
}

func (l *storedLoader) loadGroup(values kv.Snapshot, id string, scheme model.ValidationScheme) loadResult {
	key := rulestore.Stored.Key(id)
	result := loadResult{value: values.Value(key.Name()), scheme: scheme}
	if old, ok := l.cache[id]; ok && old.scheme == scheme && bytes.Equal(old.value, result.value) {
		return old
	}
	g, _, err := key.Get(values)
	if err == nil {
		err = validateStored(g, scheme, l.parser)
	}
	result.group, result.err = g.Prometheus(), err
	return result
}

func (s *sources) files() []string { return slices.Sorted(maps.Keys(s.groups)) }
