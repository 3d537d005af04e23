// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// affectsRetention reports whether the setting decides how long samples are kept.
func affectsRetention(d protocol.SettingDifference) bool {
	return slices.ContainsFunc(table, func(s setting) bool { return s.name == d.Setting && s.keepsAll != nil })
}

// Differences compares one node's values and external labels with the settings in effect.
func (p Poll) Differences(node protocol.Settings, nodeLabels labels.Labels, current entry.Settings) (out []protocol.SettingDifference) {
	inEffect := p.inEffect(current)
	for _, s := range table {
		if s.canCompare != nil && !s.canCompare(p, node, inEffect) {
			continue
		}
		d := protocol.SettingDifference{Setting: s.name, Value: s.format(node), InEffect: s.format(inEffect)}
		if d.Value == d.InEffect {
			continue
		}
		if s.remark != nil {
			d.InEffect += s.remark(p, inEffect)
		}
		out = append(out, d)
	}
	if !labels.Equal(p.sharedLabels(nodeLabels), p.sharedLabels(current.ExternalLabels)) {
		out = append(out, protocol.SettingDifference{Setting: rollout.ExternalLabels, Value: nodeLabels.String(), InEffect: current.ExternalLabels.String()})
	}
	return out
}
