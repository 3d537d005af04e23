// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rolloutcheck

import (
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
)

// retentionLimits is the part of protocol.Settings that a Status compares.
type retentionLimits struct {
	time       time.Duration
	size       int64
	percentage float64
}

// differingSettings returns the cluster-wide settings in which m differs. It skips a value that all
// members have, because no rollout could change the outcome. An example is an exemplar limit that
// exceeds the memory of the smallest node.
func (c comparison) differingSettings(m peers.Status) (out []rollout.Difference) {
	for _, s := range protocol.SettingsDifferencesField.Get(m).Or(nil) {
		same := func(o protocol.SettingDifference) bool { return o.Setting == s.Setting && o.Value == s.Value }
		lacks := func(other peers.Status) bool {
			return !slices.ContainsFunc(protocol.SettingsDifferencesField.Get(other).Or(nil), same)
		}
		if slices.ContainsFunc(c.members, lacks) {
			out = append(out, rollout.Difference{Name: s.Setting, InheritedFrom: s.InheritedFrom})
		}
	}
	return out
}

// retentionUnsettled reports whether m and another member have different retention limits, although
// neither reports a difference. The limits are not committed, so each node compares its own with
// cached reports, which may predate a reload.
func (c comparison) retentionUnsettled(m peers.Status) bool {
	own, ok := retentionOf(m)
	return ok && slices.ContainsFunc(c.members, func(other peers.Status) bool {
		limits, ok := retentionOf(other)
		return ok && limits != own && len(c.differingSettings(other)) == 0
	})
}

func retentionOf(m peers.Status) (retentionLimits, bool) {
	own, ok := protocol.SettingsAttr.Get(m).LastKnown()
	limits := retentionLimits{own.RetentionTime, own.RetentionSize, own.RetentionPercentage}
	if limits.percentage > 0 {
		limits.size = 0 // It depends on the size of the disk.
	}
	return limits, ok
}
