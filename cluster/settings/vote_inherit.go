// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"maps"
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// FlagsInEffect returns the values of the group rollout.Flags that should replace last, which is
// empty at first. They need a record of their own, because the state has no size limit, and holds
// other values only after adjustments. The poll must have a quorum.
func (p Poll) FlagsInEffect(last rollout.InheritedValues, current entry.Settings) rollout.InheritedValues {
	next := flagsOf(p.inEffect(current))
	maps.Copy(next, last)
	for _, s := range table {
		if s.limit != nil {
			next[s.name] = p.limitInEffect(s, last[s.name])
		}
		next[s.name] = elect(p, next[s.name], false, s.encode)
	}
	return next
}

// limitInEffect returns the value of the voter whose limit the tally selects in place of last.
func (p Poll) limitInEffect(s setting, last string) string {
	counted := s.limit.count(p.Voters, p.Values)
	have := int64(Unlimited)
	if last != "" {
		have, _ = s.limit(decode(last))
	}
	// A percentage has a size in bytes only on the voters that have it, and another one on each.
	for _, v := range p.Values {
		if s.encode(v) != last {
			continue
		}
		have, _ = s.limit(v)
		if counted.Follow(have) == have {
			return last
		}
	}
	next := counted.Follow(have)
	if last != "" && next == have {
		return last
	}
	for _, v := range p.Values {
		limit, votes := s.limit(v)
		if counted.HasQuorum && votes && limit == next {
			return s.encode(v)
		}
	}
	return s.encode(protocol.Settings{})
}

// guards returns the guards of the group rollout.Flags. No value outlasts its holders on ephemeral
// nodes, which lose their directory whenever a flag changes and so could never lower it.
func guards(ephemeral bool) map[string]rollout.Guard {
	all := map[string]rollout.Guard{}
	for _, s := range table {
		if s.keepsAll != nil {
			all[s.name] = rollout.Guard{
				KeepsAll: func(value, other string) bool { return s.keepsAll(decode(value), decode(other)) },
				Outlasts: s.outlasts && !ephemeral,
			}
		}
	}
	return all
}

// Inheritance is the replicated state that turns a voter's configuration into its vote.
type Inheritance struct {
	Records rollout.InheritedRecords
	Flags   rollout.InheritedValues // See Poll.FlagsInEffect.
}

// Vote returns a voter's own values with the inherited ones in their place. An inherited
// RetentionPercentage comes with a RetentionSize of 0.
func (in Inheritance) Vote(voter rollout.InheritingVoter, own protocol.Settings) protocol.Settings {
	inherited := rollout.InheritedValues{}
	for _, s := range table {
		value, inherits := in.Records[rollout.Flags].Inherited(voter, s.name, in.Flags[s.name])
		if inherits && value != s.encode(own) {
			inherited[s.name] = value
		}
	}
	return withFlags(own, inherited)
}

// LabelVote is like Vote for the external labels.
func (in Inheritance) LabelVote(voter rollout.InheritingVoter, own, inEffect labels.Labels) labels.Labels {
	record, vote := in.Records[rollout.ExternalLabels], labels.NewBuilder(own)
	for _, name := range slices.AppendSeq(labelNames(own, inEffect), maps.Keys(record.Settings)) {
		value, inherits := record.Inherited(voter, name, inEffect.Get(name))
		if inherits {
			vote.Set(name, value)
		}
	}
	return vote.Labels()
}

// Annotate sets InheritedFrom in a node's differences, and returns them.
func (in Inheritance) Annotate(node string, differences []protocol.SettingDifference) []protocol.SettingDifference {
	for i, d := range differences {
		holders := in.Records[rollout.Flags].Holders(node, d.Setting)
		if d.Setting == rollout.ExternalLabels {
			record := in.Records[rollout.ExternalLabels]
			holders = record.Holders(node, slices.Collect(maps.Keys(record.Settings))...)
		}
		differences[i].InheritedFrom = holders
	}
	return differences
}
