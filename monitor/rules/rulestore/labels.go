// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rulestore

import (
	"maps"
	"slices"
)

// groupLabels records which labels of the rules were written on their group, so that clients can
// read back the group that they sent. It has no effect on evaluation.
type groupLabels struct {
	Labels map[string]string `json:"labels"`
	// Overrides lists the names in Labels that a rule also sets itself, by the index of the rule.
	Overrides map[int][]string `json:"overrides,omitempty"`
}

// setLabels copies the labels of a group to its rules, whose own labels take precedence.
func (g *Group) setLabels(labels map[string]string) {
	if len(labels) == 0 {
		return
	}
	g.labels = groupLabels{labels, map[int][]string{}}
	for i, r := range g.Rules {
		merged := maps.Clone(labels)
		for _, name := range slices.Sorted(maps.Keys(r.Labels)) {
			if _, ok := labels[name]; ok {
				g.labels.Overrides[i] = append(g.labels.Overrides[i], name)
			}
			merged[name] = r.Labels[name]
		}
		g.Rules[i].Labels = merged
	}
}

// ownLabels returns the labels that were written on the rule with index i.
func (g Group) ownLabels(i int) map[string]string {
	own := maps.Clone(g.Rules[i].Labels)
	for name := range g.labels.Labels {
		if !slices.Contains(g.labels.Overrides[i], name) {
			delete(own, name)
		}
	}
	return own
}

// Flatten returns an equal group whose YAML has the labels of the group on each rule.
func (g Group) Flatten() Group {
	g.labels = groupLabels{}
	return g
}
