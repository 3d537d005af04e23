// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// Values holds the cluster-wide settings as configured by one node's flags and configuration file.
// A retention of 0 means no limit.
type Values struct {
	RetentionTime       time.Duration `json:"retention_time_ns"`
	RetentionSize       int64         `json:"retention_size_bytes"`
	RetentionPercentage float64       `json:"retention_percentage,omitzero"`
	RetentionPolicy     string        `json:"retention_policy,omitempty"`
	Bucket              bool          `json:"bucket"`
	BucketRetention     time.Duration `json:"bucket_retention_ns"`
	OutOfOrderWindow    time.Duration `json:"out_of_order_window_ns"`
	MaxExemplars        int64         `json:"max_exemplars"`
	ReplicaLabels       []string      `json:"replica_labels,omitempty"`
	// DefaultRule and BucketDefaultRule are the time of the policy's default rule, if a long rule
	// has extended RetentionTime or BucketRetention. They keep nodes with different flags apart.
	DefaultRule       time.Duration `json:"default_rule_ns,omitzero"`
	BucketDefaultRule time.Duration `json:"bucket_default_rule_ns,omitzero"`
	// UndoWindow is the argument of expiry.UndoWindowOf.
	UndoWindow time.Duration `json:"undo_window_ns,omitzero"`
	// ExemplarCapacity is the number of exemplars that fit in the node's memory. 0 means no limit.
	ExemplarCapacity int64 `json:"exemplar_capacity,omitzero"`
}

// undoWindow returns UndoWindow with the default spelled out, and -1 for a disabled window.
func (v Values) undoWindow() time.Duration { return cmp.Or(expiry.UndoWindowOf(v.UndoWindow), -1) }

// withSettings returns v with the values that s has.
func (v Values) withSettings(s entry.Settings) Values {
	v.Bucket, v.BucketRetention = s.Bucket, s.BucketRetention
	v.OutOfOrderWindow = s.ConfiguredWindow()
	v.MaxExemplars = s.MaxExemplars
	v.ReplicaLabels = SplitNames(s.ReplicaLabels)
	return v
}

// Flags returns v as the values of the group rollout.Flags.
func (v Values) Flags() rollout.InheritedValues {
	out := make(rollout.InheritedValues, len(table))
	for _, s := range table {
		out[s.name] = s.encode(v)
	}
	return out
}

// WithFlags returns v with the values of the group rollout.Flags in place of its own. A
// RetentionPercentage comes with a RetentionSize of 0.
func WithFlags(v Values, values rollout.InheritedValues) Values {
	v.ReplicaLabels = slices.Clone(v.ReplicaLabels) // Decoding would overwrite the caller's array.
	for _, value := range values {
		_ = json.Unmarshal([]byte(value), &v) // The value is a result of setting.encode.
	}
	return v
}

// encode returns a JSON object with some fields of v, so decoding it into other Values replaces
// exactly this setting.
func (s setting) encode(v Values) string {
	b, _ := json.Marshal(s.fields(v)) // The fields are also published as JSON.
	return string(b)
}

// decode returns the Values that have only the setting of a result of setting.encode.
func decode(value string) (v Values) {
	_ = json.Unmarshal([]byte(value), &v) // A missing value sets nothing.
	return v
}

// SplitNames splits the value of entry.Settings.ReplicaLabels.
func SplitNames(lines string) []string {
	return strings.FieldsFunc(lines, func(r rune) bool { return r == '\n' })
}

func sortedSet(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }

func sortedNames(names []string) string { return strings.Join(sortedSet(names), ", ") }
