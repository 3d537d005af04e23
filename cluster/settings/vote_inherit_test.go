// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

func TestEverySettingIsInherited(t *testing.T) {
	require.ElementsMatch(t, names(), append(slices.Collect(maps.Keys(flagsOf(protocol.Settings{}))), rollout.ExternalLabels))
	all := []protocol.Settings{
		{UndoWindow: -1, Bucket: true},
		{UndoWindow: time.Minute, Bucket: true, RetentionPercentage: 80},
		{
			DefaultRule: 6, BucketDefaultRule: 7, RetentionTime: 1, RetentionSize: 2, RetentionPolicy: "policy", Bucket: true, BucketRetention: 3,
			OutOfOrderWindow: 4, MaxExemplars: 5, ReplicaLabels: []string{"a", "b"}, UndoWindow: time.Hour,
		},
	}
	records := rollout.InheritedRecords{rollout.Flags: {Directories: map[string]string{"first": "1"}}}
	for _, inEffect := range all {
		for _, own := range append(all, protocol.Settings{}) {
			in := Inheritance{Records: records, Flags: flagsOf(inEffect)}
			require.Equal(t, inEffect, in.Vote(rollout.InheritingVoter{ID: "new", Directory: "2"}, own))
			require.Equal(t, own, in.Vote(rollout.InheritingVoter{ID: "first", Directory: "1"}, own))
		}
	}
}

// Nodes of two releases compare these strings, and the leader stores them.
func TestStoredFlags(t *testing.T) {
	v := protocol.Settings{
		RetentionTime: 1, DefaultRule: 2, RetentionSize: 3, RetentionPolicy: "p", UndoWindow: 4, Bucket: true, BucketRetention: 5,
		BucketDefaultRule: 6, OutOfOrderWindow: 7, MaxExemplars: 8, ReplicaLabels: []string{"b", "a"},
	}
	require.Equal(t, rollout.InheritedValues{
		"storage.tsdb.retention.time":             `{"default_rule_ns":2,"retention_time_ns":1}`,
		"storage.tsdb.retention.size":             `{"retention_percentage":0,"retention_size_bytes":3}`,
		"storage.retention.policy-file":           `{"retention_policy":"p"}`,
		"storage.retention.undo-window":           `{"undo_window_ns":4}`,
		"objstore.config-file":                    `{"bucket":true}`,
		"objstore.retention":                      `{"bucket_default_rule_ns":6,"bucket_retention_ns":5}`,
		"storage.tsdb.out_of_order_time_window":   `{"out_of_order_window_ns":7}`,
		"storage.exemplars.max_exemplars":         `{"max_exemplars":8}`,
		"web.remote-write-receiver.replica-label": `{"replica_labels":["a","b"]}`,
	}, flagsOf(v))
}

func TestLongRuleDoesNotHideAForgottenFlag(t *testing.T) {
	first, added := flagsOf(protocol.Settings{RetentionTime: 365, DefaultRule: 90}), flagsOf(protocol.Settings{RetentionTime: 365, DefaultRule: 15})
	voters := []rollout.InheritingVoter{{ID: "first", Directory: "1", Values: first}, {ID: "new", Directory: "2", Values: added}}
	record := rollout.InheritedRecord{}.Next(voters[:1], first, nil).Next(voters, first, nil)
	require.Equal(t, []string{"first"}, record.Holders("new", "storage.tsdb.retention.time"))
}

func TestTieBetweenPercentagesSettles(t *testing.T) {
	of := func(percentage float64, bytes int64) protocol.Settings {
		return protocol.Settings{RetentionPercentage: percentage, RetentionSize: bytes}
	}
	p := Poll{Voters: 4, Values: []protocol.Settings{of(50, 1), of(60, 4), of(60, 2), of(50, 3)}}
	first := p.FlagsInEffect(nil, entry.Settings{})
	require.Equal(t, first, p.FlagsInEffect(first, entry.Settings{}))
}

func TestLimitInEffect(t *testing.T) {
	for name, tc := range map[string]struct {
		votes []time.Duration
		want  time.Duration
	}{
		"tie with a longer one":  {[]time.Duration{5, 9}, 5},
		"tie with a shorter one": {[]time.Duration{5, 1}, 5},
		"all longer":             {[]time.Duration{7, 0}, 7},
		"median":                 {[]time.Duration{1, 2, 9}, 2},
	} {
		p := Poll{Voters: 3}
		for _, age := range tc.votes {
			p.Values = append(p.Values, protocol.Settings{RetentionTime: age})
		}
		require.Equal(t, flagsOf(protocol.Settings{RetentionTime: tc.want}), p.FlagsInEffect(flagsOf(protocol.Settings{RetentionTime: 5}), entry.Settings{}), name)
	}
}

func TestHeirsFollowOnlyAHarmlessChange(t *testing.T) {
	size := func(bytes int64) protocol.Settings { return protocol.Settings{RetentionSize: bytes} }
	age := func(d time.Duration) protocol.Settings { return protocol.Settings{RetentionTime: d} }
	bucket := func(d time.Duration) protocol.Settings { return protocol.Settings{Bucket: true, BucketRetention: d} }
	for name, x := range map[string]struct {
		before, heirs, after protocol.Settings
		follows              bool
	}{
		"size":                 {size(100), size(500), size(1), false},
		"first size limit":     {size(0), size(500), size(1), false},
		"percentage":           {size(100), size(0), protocol.Settings{RetentionPercentage: 1}, false},
		"time":                 {age(365), age(15), age(1), false},
		"default rule":         {age(365), age(15), protocol.Settings{RetentionTime: 365, DefaultRule: 1}, false},
		"bucket":               {bucket(365), bucket(0), bucket(1), false},
		"undo window":          {protocol.Settings{UndoWindow: time.Hour}, protocol.Settings{}, protocol.Settings{UndoWindow: -1}, false},
		"policy":               {protocol.Settings{RetentionPolicy: "a"}, protocol.Settings{}, protocol.Settings{RetentionPolicy: "b"}, false},
		"raised":               {size(100), size(500), size(200), true},
		"removed":              {size(100), size(500), size(0), true},
		"the heirs' own value": {size(100), size(50), size(50), true},
		"all would drop it":    {age(365), age(15), age(30), true},
		"no retention setting": {protocol.Settings{MaxExemplars: 9}, protocol.Settings{}, protocol.Settings{MaxExemplars: 1}, true},
	} {
		inEffect := flagsOf(x.before)
		voters := []rollout.InheritingVoter{
			{ID: "a", Directory: "1", Values: inEffect},
			{ID: "b", Directory: "2", Values: flagsOf(x.heirs)},
			{ID: "c", Directory: "3", Values: flagsOf(x.heirs)},
		}
		record := rollout.InheritedRecord{}.Next(voters[:1], inEffect, nil).Next(voters, inEffect, nil)
		voters[0].Values = flagsOf(x.after)
		record = record.Next(voters, inEffect, guards(false)).Next(voters, inEffect, guards(false))
		want := x.before
		if x.follows {
			want = x.after
		}
		in := Inheritance{Records: rollout.InheritedRecords{rollout.Flags: record}, Flags: inEffect}
		require.Equal(t, flagsOf(want), flagsOf(in.Vote(voters[1], x.heirs)), name)
	}
}
