// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// flag is a setting of the group rollout.Flags. Its value is a JSON object with some fields of
// Values, so decoding it into a node's Values replaces exactly this setting.
type flag struct {
	// fields returns the same fields for all Values that have the same effect.
	fields func(Values) object
	// limit is set if the lowest limit of a majority takes effect, even if no majority has it exactly.
	limit ballot
}

type object = map[string]any

var flags = map[string]flag{
	nameRetentionTime: {
		func(v Values) object {
			return object{"retention_time_ns": v.RetentionTime, "default_rule_ns": v.DefaultRule}
		},
		timeBallot,
	},
	nameRetentionSize: {
		func(v Values) object {
			if v.RetentionPercentage > 0 {
				v.RetentionSize = 0 // It depends on the node's disk.
			}
			return object{"retention_size_bytes": v.RetentionSize, "retention_percentage": v.RetentionPercentage}
		},
		sizeBallot,
	},
	nameUndoWindow: {
		func(v Values) object { return object{"undo_window_ns": v.undoWindow()} },
		undoWindowBallot,
	},
	nameBucketRetention: {
		func(v Values) object {
			if !v.Bucket { // A node without a bucket does not have an unlimited retention.
				return object{}
			}
			return object{"bucket_retention_ns": v.BucketRetention, "bucket_default_rule_ns": v.BucketDefaultRule}
		},
		bucketTimeBallot,
	},
	nameRetentionPolicy: {fields: func(v Values) object { return object{"retention_policy": v.RetentionPolicy} }},
	nameBucket:          {fields: func(v Values) object { return object{"bucket": v.Bucket} }},
	nameWindow:          {fields: func(v Values) object { return object{"out_of_order_window_ns": v.OutOfOrderWindow} }},
	nameExemplars:       {fields: func(v Values) object { return object{"max_exemplars": v.MaxExemplars} }},
	nameReplicaLabels: {fields: func(v Values) object {
		return object{"replica_labels": slices.Compact(slices.Sorted(slices.Values(v.ReplicaLabels)))}
	}},
}

// undoWindow returns UndoWindow with the default spelled out, and -1 for a disabled window.
func (v Values) undoWindow() time.Duration { return cmp.Or(expiry.UndoWindowOf(v.UndoWindow), -1) }

func (f flag) encode(v Values) string {
	b, _ := json.Marshal(f.fields(v)) // The fields are also published as JSON.
	return string(b)
}

// Flags returns v as the values of the group rollout.Flags.
func (v Values) Flags() rollout.InheritedValues {
	out := make(rollout.InheritedValues, len(flags))
	for name, f := range flags {
		out[name] = f.encode(v)
	}
	return out
}

// FlagsInEffect returns the values of the group rollout.Flags that should replace last, which is
// empty at first. They need a record of their own, because the state has no size limit, and holds
// other values only after adjustments. The poll must have a quorum.
func (p Poll) FlagsInEffect(last rollout.InheritedValues, current entry.Settings) rollout.InheritedValues {
	next := Values{
		RetentionPolicy: p.RetentionPolicy, Bucket: current.Bucket, OutOfOrderWindow: current.OutOfOrderWindow,
		MaxExemplars: current.MaxExemplars, ReplicaLabels: SplitNames(current.ReplicaLabels),
	}.Flags()
	maps.Copy(next, last)
	for name, f := range flags {
		if f.limit != nil {
			next[name] = p.limitInEffect(f, last[name])
		}
		next[name] = elect(p, next[name], false, f.encode)
	}
	return next
}

// limitInEffect returns the value of the voter whose limit the tally selects in place of last.
func (p Poll) limitInEffect(f flag, last string) string {
	counted := f.limit.count(p.Voters, p.Values)
	have := int64(Unlimited)
	if last != "" {
		have, _ = f.limit(decode(last))
	}
	// A percentage has a size in bytes only on the voters that have it, and another one on each.
	for _, v := range p.Values {
		if f.encode(v) != last {
			continue
		}
		have, _ = f.limit(v)
		if counted.Follow(have) == have {
			return last
		}
	}
	next := counted.Follow(have)
	if last != "" && next == have {
		return last
	}
	for _, v := range p.Values {
		limit, votes := f.limit(v)
		if counted.HasQuorum && votes && limit == next {
			return f.encode(v)
		}
	}
	return f.encode(Values{})
}

// Outlasting is the value of rollout.Guard.Outlasts. It omits the bucket, because no node could use
// the bucket any more, and its blocks stay where they are.
var Outlasting = []string{nameRetentionTime, nameRetentionSize, nameRetentionPolicy, nameBucketRetention, nameUndoWindow}

// KeepsAll implements rollout.KeepsAll. Only the retention settings can destroy data. Values that
// cannot be compared, such as two policies or a percentage and a size, count as keeping less.
func KeepsAll(name, value, other string) bool {
	a, b := decode(value), decode(other)
	switch name {
	case nameRetentionTime:
		return keepsAsLong(a.RetentionTime, a.DefaultRule, b.RetentionTime, b.DefaultRule)
	case nameBucketRetention:
		return keepsAsLong(a.BucketRetention, a.BucketDefaultRule, b.BucketRetention, b.BucketDefaultRule)
	case nameRetentionSize:
		noLimit := a.RetentionSize == 0 && a.RetentionPercentage == 0
		moreBytes := b.RetentionSize > 0 && a.RetentionSize >= b.RetentionSize
		largerShare := b.RetentionPercentage > 0 && a.RetentionPercentage >= b.RetentionPercentage
		return noLimit || moreBytes || largerShare
	case nameUndoWindow:
		return a.undoWindow() >= b.undoWindow()
	case nameRetentionPolicy:
		return a.RetentionPolicy == b.RetentionPolicy
	case nameBucket:
		return a.Bucket || !b.Bucket
	}
	return true
}

// keepsAsLong compares two retention times, each with its default rule or 0.
func keepsAsLong(age, rule, otherAge, otherRule time.Duration) bool {
	usual, otherUsual := cmp.Or(rule, age), cmp.Or(otherRule, otherAge)
	return orUnlimited(age) >= orUnlimited(otherAge) && orUnlimited(usual) >= orUnlimited(otherUsual)
}

// decode returns the Values that have only the setting of a result of flag.encode.
func decode(value string) (v Values) {
	_ = json.Unmarshal([]byte(value), &v) // A missing value sets nothing.
	return v
}

// WithFlags returns v with the values of the group rollout.Flags in place of its own. A
// RetentionPercentage comes with a RetentionSize of 0.
func WithFlags(v Values, values rollout.InheritedValues) Values {
	v.ReplicaLabels = slices.Clone(v.ReplicaLabels) // Decoding would overwrite the caller's array.
	for _, value := range values {
		_ = json.Unmarshal([]byte(value), &v) // The value is a result of flag.encode.
	}
	return v
}

// Inheritance is the replicated state that turns a voter's configuration into its vote.
type Inheritance struct {
	Records rollout.InheritedRecords
	Flags   rollout.InheritedValues // See Poll.FlagsInEffect.
}

// Vote returns a voter's own values with the inherited ones in their place. An inherited
// RetentionPercentage comes with a RetentionSize of 0.
func (in Inheritance) Vote(voter rollout.InheritingVoter, own Values) Values {
	own.ReplicaLabels = slices.Clone(own.ReplicaLabels) // Decoding would overwrite the caller's array.
	for name, f := range flags {
		value, inherits := in.Records[rollout.Flags].Inherited(voter, name, in.Flags[name])
		if inherits && value != f.encode(own) {
			_ = json.Unmarshal([]byte(value), &own) // The value is a result of flag.encode.
		}
	}
	return own
}

// LabelVote is like Vote for the external labels.
func (in Inheritance) LabelVote(voter rollout.InheritingVoter, own, inEffect labels.Labels) labels.Labels {
	record, vote := in.Records[rollout.ExternalLabels], labels.NewBuilder(own)
	for _, name := range slices.AppendSeq(labelNames(own, inEffect), maps.Keys(record.Settings)) {
		if value, inherits := record.Inherited(voter, name, inEffect.Get(name)); inherits {
			vote.Set(name, value)
		}
	}
	return vote.Labels()
}

// Annotate sets InheritedFrom in a node's differences, and returns them.
func (in Inheritance) Annotate(node string, differences []Difference) []Difference {
	for i, d := range differences {
		holders := in.Records[rollout.Flags].Holders(node, d.Setting)
		if record := in.Records[rollout.ExternalLabels]; d.Setting == nameExternalLabels {
			holders = record.Holders(node, slices.Collect(maps.Keys(record.Settings))...)
		}
		differences[i].InheritedFrom = holders
	}
	return differences
}
