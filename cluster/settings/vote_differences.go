// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// Difference is a setting whose value on a node is not the one in effect. The values are formatted
// for operators.
type Difference struct {
	Setting  string `json:"setting"`
	Value    string `json:"value"`
	InEffect string `json:"in_effect"`
	// InheritedFrom lists the voters that have the value in effect, if the node has no vote on it.
	InheritedFrom []string `json:"inherited_from,omitempty"`
}

// AffectsRetention reports whether the setting decides how long samples are kept.
func (d Difference) AffectsRetention() bool {
	return slices.ContainsFunc(table, func(s setting) bool { return s.name == d.Setting && s.keepsAll != nil })
}

// Differences compares one node's values and external labels with the settings in effect.
func (p Poll) Differences(node Values, nodeLabels labels.Labels, current entry.Settings) (out []Difference) {
	inEffect := p.inEffect(current)
	for _, s := range table {
		if s.canCompare != nil && !s.canCompare(p, node, inEffect) {
			continue
		}
		d := Difference{Setting: s.name, Value: s.format(node), InEffect: s.format(inEffect)}
		if d.Value == d.InEffect {
			continue
		}
		if s.remark != nil {
			d.InEffect += s.remark(p, inEffect)
		}
		out = append(out, d)
	}
	if !labels.Equal(p.sharedLabels(nodeLabels), p.sharedLabels(current.ExternalLabels)) {
		out = append(out, Difference{Setting: rollout.ExternalLabels, Value: nodeLabels.String(), InEffect: current.ExternalLabels.String()})
	}
	return out
}
