// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rulestore

import (
	"errors"

	"github.com/prometheus/common/model"
	"go.yaml.in/yaml/v3"

	"github.com/deucaliondb/deucalion/internal/textfile"
)

// Parse parses the YAML or JSON of a single group. The caller must validate the result.
func Parse(namespace string, text []byte) (Group, error) {
	return textfile.ParseYAML(text, func(text []byte) (Group, error) { return parseSingle(namespace, text) })
}

func parseSingle(namespace string, text []byte) (Group, error) {
	root, err := parseDocument(text, MaxGroupBytes)
	if err != nil {
		return Group{}, err
	}
	if root == nil {
		return Group{}, errors.New("expected a rule group, but there is no content")
	}
	return parseGroup(namespace, root)
}

// ParseFile parses a rule file of Prometheus. As in mimirtool, the file may have the additional
// field "namespace", which replaces the given one. The caller must validate the groups. They are
// flattened, like the groups in the JSON API with which a sync compares them.
//
// Unlike Prometheus, ParseFile rejects a missing or null list of groups or rules. A half-written
// file looks like that, and a sync would delete the stored groups. An empty list must be explicit.
func ParseFile(defaultNamespace string, text []byte) (namespace string, groups []Group, err error) {
	groups, err = textfile.ParseYAML(text, func(text []byte) (groups []Group, err error) {
		namespace, groups, err = parseFile(defaultNamespace, text)
		return groups, err
	})
	return namespace, groups, err
}

func parseFile(namespace string, text []byte) (_ string, groups []Group, _ error) {
	root, err := parseDocument(text, MaxTotalBytes)
	if err != nil {
		return "", nil, err
	}
	if root == nil {
		return "", nil, &IncompleteError{errors.New("the file is empty or has only comments"), noGroupsRemedy}
	}
	var nodes []yaml.Node
	m := newMapping(root, "a rule file")
	m.field("namespace", "a string", &namespace)
	m.field("groups", "a list of groups", &nodes)
	if err := m.finish(); err != nil {
		return "", nil, err
	}
	if nodes == nil {
		return "", nil, &IncompleteError{m.lines.errorf("groups", "the file has no list of groups"), noGroupsRemedy}
	}
	seen := map[string]bool{}
	for i := range nodes {
		g, err := parseGroup(namespace, &nodes[i])
		if err != nil {
			return "", nil, err
		}
		if g.Rules == nil {
			return "", nil, &IncompleteError{g.lines.errorf("rules", "group %.100q has no list of rules", g.Name), noRulesRemedy}
		}
		if seen[g.Name] {
			return "", nil, g.lines.errorf("name", "the file has a second group named %q", g.Name)
		}
		seen[g.Name], groups = true, append(groups, g.Flatten())
	}
	return namespace, groups, nil
}

// IncompleteError means that a rule file lacks a list of groups or rules.
type IncompleteError struct {
	// Problem is the error without the remedy, which applies only to a sync.
	Problem error
	remedy  string
}

// Error implements the error interface.
func (e *IncompleteError) Error() string { return e.Problem.Error() + "; " + e.remedy }

const (
	noGroupsRemedy = `complete the file, or write "groups: []" to delete its stored groups`
	noRulesRemedy  = `complete the file, or write "rules: []" to delete the stored group`
)

const (
	wantDuration = "a duration such as 5m"
	wantLabels   = "a mapping of distinct names to strings"
)

// parseGroup parses a group. Its Rules are nil if the list is missing or null, but not if it is [].
func parseGroup(namespace string, node *yaml.Node) (Group, error) {
	var (
		rules  []yaml.Node
		labels map[string]string
	)
	m := newMapping(node, "a rule group")
	g := Group{ID: ID{Namespace: namespace}, lines: m.lines}
	if _, ok := m.values["groups"]; ok {
		return Group{}, m.lines.errorf("groups", `expected a single group without "groups:"; use "deucalion rules sync" for rule files`)
	}
	m.field("name", "a string", &g.Name)
	m.field("interval", wantDuration, &g.Interval)
	m.field("query_offset", wantDuration, &g.QueryOffset)
	m.field("limit", "an integer", &g.Limit)
	m.field("labels", wantLabels, &labels)
	m.field("rules", "a list of rules", &rules)
	if err := errors.Join(rejectMimirFields(m), m.finish()); err != nil {
		return Group{}, err
	}
	labelBytes := 0
	for name, value := range labels {
		labelBytes += len(name) + len(value) + 1
	}
	if labelBytes*len(rules) > MaxGroupBytes {
		return Group{}, m.lines.errorf("labels", "with these labels on each rule, the group exceeds the limit of %d bytes", MaxGroupBytes)
	}
	if rules != nil {
		g.Rules = make([]Rule, 0, len(rules))
	}
	for i := range rules {
		r, err := parseRule(&rules[i])
		if err != nil {
			return Group{}, err
		}
		g.Rules = append(g.Rules, r)
	}
	g.setLabels(labels)
	return g, nil
}

// rejectMimirFields fails if a group uses a feature that only Mimir has. Clients may send the zero
// values, which select no feature.
func rejectMimirFields(m *mapping) error {
	var (
		tenants, remoteWrite []yaml.Node
		delay                model.Duration
		align                bool
	)
	m.decode("source_tenants", "a list", &tenants)
	m.decode("remote_write", "a list", &remoteWrite)
	m.decode("evaluation_delay", wantDuration, &delay)
	m.decode("align_evaluation_time_on_interval", "true or false", &align)
	unsupported := func(field, remedy string) error {
		return m.lines.errorf(field, "%s is not supported; %s", field, remedy)
	}
	switch {
	case len(tenants) > 0:
		return unsupported("source_tenants", "there are no tenants, so remove it")
	case len(remoteWrite) > 0:
		return unsupported("remote_write", "set it in the configuration file instead")
	case delay != 0:
		return unsupported("evaluation_delay", "use query_offset instead")
	case align:
		return unsupported("align_evaluation_time_on_interval", "remove it")
	}
	return nil
}

func parseRule(node *yaml.Node) (Rule, error) {
	m := newMapping(node, "a rule")
	r := Rule{lines: m.lines}
	m.field("record", "a string", &r.Record)
	m.field("alert", "a string", &r.Alert)
	m.field("expr", "a string", &r.Expr)
	m.field("for", wantDuration, &r.For)
	m.field("keep_firing_for", wantDuration, &r.KeepFiringFor)
	m.field("labels", wantLabels, &r.Labels)
	m.field("annotations", wantLabels, &r.Annotations)
	return r, m.finish()
}
