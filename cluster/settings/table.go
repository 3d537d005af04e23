// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"cmp"
	"strconv"
	"time"

	"github.com/alecthomas/units"
	"github.com/prometheus/common/model"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// setting describes one cluster-wide setting. Only name, fields and format are required: such a
// setting takes the value of a majority, is inherited, and is reported on the nodes that differ.
type setting struct {
	// name is the flag, or the key in the configuration file. It is stored.
	name string
	// fields returns the setting's fields of Values by JSON name, in the same form for all Values
	// that have the same effect. The encoding is stored, and nodes of two releases compare it.
	fields func(protocol.Settings) object
	// format returns the value for operators. Values with the same text count as equal.
	format func(protocol.Settings) string

	// limit is set if the lowest limit of a majority takes effect, even without an exact majority.
	limit ballot
	// decide updates the setting in s, if the state machine needs it.
	decide func(p Poll, s *entry.Settings)

	// keepsAll is set if the setting decides how long samples are kept. It reports whether a keeps
	// all samples that b keeps. Values that cannot be compared count as keeping less.
	keepsAll func(a, b protocol.Settings) bool
	// outlasts is the value of rollout.Guard.Outlasts.
	outlasts bool

	// canCompare is set if a node's value cannot always be compared with the one in effect.
	canCompare func(p Poll, node, inEffect protocol.Settings) bool
	// remark returns a text to append to the value in effect.
	remark func(p Poll, inEffect protocol.Settings) string
}

type object = map[string]any

// table lists the cluster-wide settings, in the order in which differences are reported. The
// external labels have no row, because each label has a vote of its own; see Poll.externalLabels.
var table = []setting{
	{
		name: "storage.tsdb.retention.time",
		fields: func(v protocol.Settings) object {
			return object{"retention_time_ns": v.RetentionTime, "default_rule_ns": v.DefaultRule}
		},
		format: func(v protocol.Settings) string { return formatAge(v.RetentionTime) },
		limit:  timeBallot,
		keepsAll: func(a, b protocol.Settings) bool {
			return keepsAsLong(a.RetentionTime, a.DefaultRule, b.RetentionTime, b.DefaultRule)
		},
		outlasts: true,
		canCompare: func(p Poll, node, inEffect protocol.Settings) bool {
			return p.Times.Known() && samePolicy(node, inEffect)
		},
	},
	{
		name: "storage.tsdb.retention.size",
		fields: func(v protocol.Settings) object {
			if v.RetentionPercentage > 0 {
				v.RetentionSize = 0 // It depends on the node's disk.
			}
			return object{"retention_size_bytes": v.RetentionSize, "retention_percentage": v.RetentionPercentage}
		},
		format:     formatSize,
		limit:      sizeBallot,
		keepsAll:   keepsAsMuch,
		outlasts:   true,
		canCompare: flagsRecorded,
	},
	{
		name:     "storage.retention.policy-file",
		fields:   func(v protocol.Settings) object { return object{"retention_policy": v.RetentionPolicy} },
		format:   func(v protocol.Settings) string { return expiry.Name(v.RetentionPolicy) },
		keepsAll: func(a, b protocol.Settings) bool { return a.RetentionPolicy == b.RetentionPolicy },
		outlasts: true,
	},
	{
		name:       "storage.retention.undo-window",
		fields:     func(v protocol.Settings) object { return object{"undo_window_ns": undoWindowOf(v)} },
		format:     func(v protocol.Settings) string { return model.Duration(expiry.UndoWindowOf(v.UndoWindow)).String() },
		limit:      undoWindowBallot,
		keepsAll:   func(a, b protocol.Settings) bool { return undoWindowOf(a) >= undoWindowOf(b) },
		outlasts:   true,
		canCompare: func(p Poll, _, _ protocol.Settings) bool { return p.Times.Known() },
	},
	{
		// The bucket does not outlast its holders, because no node could use it any more, and its
		// blocks stay where they are.
		name:     rollout.BucketFlag,
		fields:   func(v protocol.Settings) object { return object{"bucket": v.Bucket} },
		format:   func(v protocol.Settings) string { return formatSet(v.Bucket) },
		decide:   Poll.decideBucket,
		keepsAll: func(a, b protocol.Settings) bool { return a.Bucket || !b.Bucket },
	},
	{
		name: "objstore.retention",
		fields: func(v protocol.Settings) object {
			if !v.Bucket { // A node without a bucket does not have an unlimited retention.
				return object{}
			}
			return object{"bucket_retention_ns": v.BucketRetention, "bucket_default_rule_ns": v.BucketDefaultRule}
		},
		format: func(v protocol.Settings) string { return formatAge(v.BucketRetention) },
		limit:  bucketTimeBallot,
		decide: Poll.decideBucketRetention,
		keepsAll: func(a, b protocol.Settings) bool {
			return keepsAsLong(a.BucketRetention, a.BucketDefaultRule, b.BucketRetention, b.BucketDefaultRule)
		},
		outlasts: true,
		canCompare: func(_ Poll, node, inEffect protocol.Settings) bool {
			return node.Bucket && inEffect.Bucket && samePolicy(node, inEffect)
		},
	},
	{
		name:   "storage.tsdb.out_of_order_time_window",
		fields: func(v protocol.Settings) object { return object{"out_of_order_window_ns": v.OutOfOrderWindow} },
		format: func(v protocol.Settings) string { return model.Duration(v.OutOfOrderWindow).String() },
		decide: func(p Poll, s *entry.Settings) {
			s.OutOfOrderWindow = elect(p, s.ConfiguredWindow(), isNew(s), func(v protocol.Settings) time.Duration { return v.OutOfOrderWindow })
			s.WindowWidenedFrom = 0
		},
	},
	{
		name:   "storage.exemplars.max_exemplars",
		fields: func(v protocol.Settings) object { return object{"max_exemplars": v.MaxExemplars} },
		format: func(v protocol.Settings) string { return strconv.FormatInt(v.MaxExemplars, 10) },
		decide: func(p Poll, s *entry.Settings) { s.MaxExemplars = p.maxExemplars(s.MaxExemplars, isNew(s)) },
		remark: Poll.explainExemplars,
	},
	{
		name:   "web.remote-write-receiver.replica-label",
		fields: func(v protocol.Settings) object { return object{"replica_labels": sortedSet(v.ReplicaLabels)} },
		format: func(v protocol.Settings) string { return cmp.Or(sortedNames(v.ReplicaLabels), formatSet(false)) },
		decide: Poll.decideReplicaLabels,
	},
}

// names returns every possible protocol.SettingDifference.Setting.
func names() (all []string) {
	for _, s := range table {
		all = append(all, s.name)
	}
	return append(all, rollout.ExternalLabels)
}

// flagsRecorded is the canCompare of a setting whose value in effect is only in Poll.Flags.
func flagsRecorded(p Poll, _, _ protocol.Settings) bool { return len(p.Flags) > 0 }

// samePolicy reports whether two retention times can be compared. A policy can extend the times, so
// they say nothing about the flags of a node that has another policy.
func samePolicy(a, b protocol.Settings) bool {
	return expiry.Name(a.RetentionPolicy) == expiry.Name(b.RetentionPolicy)
}

// keepsAsLong compares two retention times, each with its default rule or 0.
func keepsAsLong(age, rule, otherAge, otherRule time.Duration) bool {
	usual, otherUsual := cmp.Or(rule, age), cmp.Or(otherRule, otherAge)
	return orUnlimited(age) >= orUnlimited(otherAge) && orUnlimited(usual) >= orUnlimited(otherUsual)
}

// keepsAsMuch compares two size limits. A percentage cannot be compared with a size in bytes.
func keepsAsMuch(a, b protocol.Settings) bool {
	noLimit := a.RetentionSize == 0 && a.RetentionPercentage == 0
	moreBytes := b.RetentionSize > 0 && a.RetentionSize >= b.RetentionSize
	largerShare := b.RetentionPercentage > 0 && a.RetentionPercentage >= b.RetentionPercentage
	return noLimit || moreBytes || largerShare
}

const unlimited = "unlimited"

func formatAge(d time.Duration) string {
	if d == 0 || d == expiry.Forever {
		return unlimited
	}
	return model.Duration(d).String()
}

// formatSize prefers the percentage, which is equal on equally configured nodes whatever the size
// of their disks.
func formatSize(v protocol.Settings) string {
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
