// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"cmp"
	"strconv"
	"time"

	"github.com/alecthomas/units"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// Settings are named after their flag or their key in the configuration file.
const (
	nameRetentionTime   = "storage.tsdb.retention.time"
	nameRetentionSize   = "storage.tsdb.retention.size"
	nameRetentionPolicy = "storage.retention.policy-file"
	nameUndoWindow      = "storage.retention.undo-window"
	nameBucket          = rollout.BucketFlag
	nameBucketRetention = "objstore.retention"
	nameWindow          = "storage.tsdb.out_of_order_time_window"
	nameExemplars       = "storage.exemplars.max_exemplars"
	nameReplicaLabels   = "web.remote-write-receiver.replica-label"
	nameExternalLabels  = rollout.ExternalLabels

	unlimited = "unlimited"
)

// Names lists every possible Difference.Setting.
var Names = []string{
	nameRetentionTime, nameRetentionSize, nameRetentionPolicy, nameUndoWindow, nameBucket, nameBucketRetention,
	nameWindow, nameExemplars, nameReplicaLabels, nameExternalLabels,
}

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
	switch d.Setting {
	case nameRetentionTime, nameRetentionSize, nameRetentionPolicy, nameUndoWindow, nameBucket, nameBucketRetention:
		return true
	}
	return false
}

// Differences compares one node's values and external labels with the settings in effect.
func (p Poll) Differences(node Values, nodeLabels labels.Labels, current entry.Settings) (out []Difference) {
	compare := func(setting, value, inEffect string) {
		if value != inEffect {
			out = append(out, Difference{Setting: setting, Value: value, InEffect: inEffect})
		}
	}
	// A policy can extend the retention times, so they say nothing about the flags of a node that has
	// another policy.
	samePolicy := expiry.Name(node.RetentionPolicy) == expiry.Name(p.RetentionPolicy)
	if p.Times.Known() && samePolicy {
		compare(nameRetentionTime, formatAge(node.RetentionTime), formatAge(p.Times.Local))
	}
	if len(p.Flags) > 0 {
		compare(nameRetentionSize, node.formatSize(), decode(p.Flags[nameRetentionSize]).formatSize())
	}
	compare(nameRetentionPolicy, expiry.Name(node.RetentionPolicy), expiry.Name(p.RetentionPolicy))
	if p.Times.Known() {
		compare(nameUndoWindow, model.Duration(expiry.UndoWindowOf(node.UndoWindow)).String(), model.Duration(p.Times.UndoWindow).String())
	}
	compare(nameBucket, formatSet(node.Bucket), formatSet(current.Bucket))
	if node.Bucket && current.Bucket && samePolicy {
		compare(nameBucketRetention, formatAge(node.BucketRetention), formatAge(current.BucketRetention))
	}
	compare(nameWindow, model.Duration(node.OutOfOrderWindow).String(), model.Duration(current.OutOfOrderWindow).String())
	if node.MaxExemplars != current.MaxExemplars {
		compare(nameExemplars, strconv.FormatInt(node.MaxExemplars, 10), p.formatExemplars(current.MaxExemplars))
	}
	compare(nameReplicaLabels, formatNames(node.ReplicaLabels), formatNames(SplitNames(current.ReplicaLabels)))
	if !labels.Equal(p.sharedLabels(nodeLabels), p.sharedLabels(current.ExternalLabels)) {
		compare(nameExternalLabels, nodeLabels.String(), current.ExternalLabels.String())
	}
	return out
}

// formatExemplars formats the size of the exemplar ring, and says if memory has lowered it.
func (p Poll) formatExemplars(size int64) string {
	text := strconv.FormatInt(size, 10)
	if size == p.maxExemplars(size, false) && size < elect(p, size, false, func(v Values) int64 { return v.MaxExemplars }) {
		text += " (limited by the memory of the smallest node)"
	}
	return text
}

func formatAge(d time.Duration) string {
	if d == 0 || d == expiry.Forever {
		return unlimited
	}
	return model.Duration(d).String()
}

// formatSize prefers the percentage, which is equal on equally configured nodes whatever the size
// of their disks.
func (v Values) formatSize() string {
	switch {
	case v.RetentionPercentage > 0:
		return strconv.FormatFloat(v.RetentionPercentage, 'f', -1, 64) + "%"
	case v.RetentionSize > 0:
		return units.Base2Bytes(v.RetentionSize).String()
	}
	return unlimited
}

func formatSet(set bool) string {
	if set {
		return "set"
	}
	return "not set"
}

func formatNames(names []string) string { return cmp.Or(sortedNames(names), formatSet(false)) }
