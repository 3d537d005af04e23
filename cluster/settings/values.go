// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// undoWindowOf returns v.UndoWindow with the default spelled out, and -1 for a disabled window.
func undoWindowOf(v protocol.Settings) time.Duration {
	return cmp.Or(expiry.UndoWindowOf(v.UndoWindow), -1)
}

// withSettings returns v with the values that s has.
func withSettings(v protocol.Settings, s entry.Settings) protocol.Settings {
	v.Bucket, v.BucketRetention = s.Bucket, s.BucketRetention
	v.OutOfOrderWindow = s.ConfiguredWindow()
	v.MaxExemplars = s.MaxExemplars
	v.ReplicaLabels = splitNames(s.ReplicaLabels)
	return v
}

// flagsOf returns v as the values of the group rollout.Flags.
func flagsOf(v protocol.Settings) rollout.InheritedValues {
	out := make(rollout.InheritedValues, len(table))
	for _, s := range table {
		out[s.name] = s.encode(v)
	}
	return out
}

// withFlags returns v with the values of the group rollout.Flags in place of its own. A
// RetentionPercentage comes with a RetentionSize of 0.
func withFlags(v protocol.Settings, values rollout.InheritedValues) protocol.Settings {
	v.ReplicaLabels = slices.Clone(v.ReplicaLabels) // Decoding would overwrite the caller's array.
	for _, value := range values {
		_ = json.Unmarshal([]byte(value), &v) // The value is a result of setting.encode.
	}
	return v
}

// encode returns a JSON object with some fields of v, so decoding it into other Values replaces
// exactly this setting.
func (s setting) encode(v protocol.Settings) string {
	b, _ := json.Marshal(s.fields(v)) // The fields are also published as JSON.
	return string(b)
}

// decode returns the Values that have only the setting of a result of setting.encode.
func decode(value string) (v protocol.Settings) {
	_ = json.Unmarshal([]byte(value), &v) // A missing value sets nothing.
	return v
}

// splitNames splits the value of entry.Settings.ReplicaLabels.
func splitNames(lines string) []string {
	return strings.FieldsFunc(lines, func(r rune) bool { return r == '\n' })
}

func sortedSet(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }

func sortedNames(names []string) string { return strings.Join(sortedSet(names), ", ") }
