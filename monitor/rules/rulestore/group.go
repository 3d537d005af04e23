// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package rulestore keeps the rule groups of the rules API in the replicated state. It defines
// their encodings, their validation and their limits, and changes them through any node (store.go).
//
// Besides the limits that the Max constants set, a group needs at least one rule, a mapping has at
// most 1,000 labels or annotations, and names are UTF-8 without control characters. The regular
// expressions of all groups share the limit of one request on their expansion; in templates, only
// literal strings count. A namespace must not be the path of a rule file, because /api/v1/rules
// shows both in the field "file".
//
// Each node checks the totals before it commits, so simultaneous changes on different nodes can
// exceed them by one change each.
//
// If two clients set the same group, the last one wins. A changed group is evaluated within one
// interval, and a rule keeps its alerts as long as its group, name and labels stay the same. The
// series of a deleted group become stale after about two intervals.
//
// The API may return the labels of a group on each of its rules instead (labels.go). mimirtool
// therefore updates such a group on every sync, and needs "mimirtool rules load" to add the first
// label to a group. Its --use-legacy-routes is not supported.
//
// Package monitor/rules evaluates the stored groups.
package rulestore

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/rulefmt"
)

// ID identifies a group. The namespace takes the place of the name of a rule file.
type ID struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
}

// Key returns the group's ID in Stored. Keys sort in the same order as Compare.
func (id ID) Key() string { return id.Namespace + "\x00" + id.Name }

// ParseKey is the inverse of ID.Key.
func ParseKey(key string) ID {
	namespace, name, _ := strings.Cut(key, "\x00")
	return ID{namespace, name}
}

// Compare orders IDs by namespace and name.
func (id ID) Compare(other ID) int {
	return cmp.Or(cmp.Compare(id.Namespace, other.Namespace), cmp.Compare(id.Name, other.Name))
}

// Selects reports whether id matches other. An empty field of id matches any value.
func (id ID) Selects(other ID) bool {
	return other == ID{cmp.Or(id.Namespace, other.Namespace), cmp.Or(id.Name, other.Name)}
}

// String names the group for messages.
func (id ID) String() string { return fmt.Sprintf("group %q in namespace %q", id.Name, id.Namespace) }

// Group is a rule group. Its JSON encoding is part of the log, snapshot and backup formats.
//
// Parsing copies a group's labels to each of its rules. Only the YAML and the stored record tell
// the two kinds apart, because a node rejects a request or a backup with an unknown JSON field.
type Group struct {
	ID
	Interval    model.Duration  `json:"interval,omitempty"`
	QueryOffset *model.Duration `json:"query_offset,omitempty"` // Nil selects the global default.
	Limit       int             `json:"limit,omitempty"`
	Rules       []Rule          `json:"rules"`

	labels groupLabels
	lines  lines
}

// Rule is a recording or alerting rule.
type Rule struct {
	Record        string            `json:"record,omitempty"`
	Alert         string            `json:"alert,omitempty"`
	Expr          string            `json:"expr"`
	For           model.Duration    `json:"for,omitempty"`
	KeepFiringFor model.Duration    `json:"keep_firing_for,omitempty"`
	Labels        map[string]string `json:"labels,omitempty"`
	Annotations   map[string]string `json:"annotations,omitempty"`

	lines lines
}

// Equal reports whether two groups have the same ID and definition.
func (g Group) Equal(other Group) bool { return bytes.Equal(g.encode(), other.encode()) }

// encode returns the JSON of g.
func (g Group) encode() []byte {
	b, _ := json.Marshal(g) // No field can fail to encode.
	return b
}

// Prometheus returns the group in the form that Prometheus's rule manager loads.
func (g Group) Prometheus() rulefmt.RuleGroup {
	out := rulefmt.RuleGroup{Name: g.Name, Interval: g.Interval, QueryOffset: g.QueryOffset, Limit: g.Limit}
	for _, r := range g.Rules {
		out.Rules = append(out.Rules, r.prometheus())
	}
	return out
}

func (r Rule) prometheus() rulefmt.Rule {
	return rulefmt.Rule{
		Record: r.Record, Alert: r.Alert, Expr: r.Expr, For: r.For, KeepFiringFor: r.KeepFiringFor,
		Labels: r.Labels, Annotations: r.Annotations,
	}
}

// FromPrometheus converts a group of a rule file. The result may share maps with in.
func FromPrometheus(file string, in rulefmt.RuleGroup) Group {
	g := Group{ID: ID{file, in.Name}, Interval: in.Interval, QueryOffset: in.QueryOffset, Limit: in.Limit}
	for _, r := range in.Rules {
		g.Rules = append(g.Rules, Rule{
			Record: r.Record, Alert: r.Alert, Expr: r.Expr, For: r.For, KeepFiringFor: r.KeepFiringFor,
			Labels: r.Labels, Annotations: r.Annotations,
		})
	}
	g.setLabels(in.Labels)
	return g
}
