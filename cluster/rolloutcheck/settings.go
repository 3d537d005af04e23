// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rolloutcheck

import (
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/cluster/settings"
)

// retentionLimits is the part of settings.Values that a Status compares.
type retentionLimits struct {
	Time       time.Duration `json:"retention_time_ns"`
	Size       int64         `json:"retention_size_bytes"`
	Percentage float64       `json:"retention_percentage"`
}

var (
	differencesField = attribute.NewField[[]settings.Difference]("settings_differences")
	retentionAttr    = attribute.NewKey[retentionLimits]("settings")
)

// differingSettings returns the cluster-wide settings in which m differs. It skips a value that all
// members have, because no rollout could change the outcome. An example is an exemplar limit that
// exceeds the memory of the smallest node.
func (c comparison) differingSettings(m peers.Status) (out []rollout.Difference) {
	for _, s := range differencesField.Get(m).Or(nil) {
		same := func(o settings.Difference) bool { return o.Setting == s.Setting && o.Value == s.Value }
		lacks := func(other peers.Status) bool { return !slices.ContainsFunc(differencesField.Get(other).Or(nil), same) }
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
	limits, ok := retentionAttr.Get(m).LastKnown()
	if limits.Percentage > 0 {
		limits.Size = 0 // It depends on the size of the disk.
	}
	return limits, ok
}
