// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

func TestEverySettingIsInherited(t *testing.T) {
	require.ElementsMatch(t, names(), append(slices.Collect(maps.Keys(Values{}.Flags())), rollout.ExternalLabels))
	all := []Values{
		{UndoWindow: -1, Bucket: true},
		{UndoWindow: time.Minute, Bucket: true, RetentionPercentage: 80},
		{
			DefaultRule: 6, BucketDefaultRule: 7, RetentionTime: 1, RetentionSize: 2, RetentionPolicy: "policy", Bucket: true, BucketRetention: 3,
			OutOfOrderWindow: 4, MaxExemplars: 5, ReplicaLabels: []string{"a", "b"}, UndoWindow: time.Hour,
		},
	}
	records := rollout.InheritedRecords{rollout.Flags: {Directories: map[string]string{"first": "1"}}}
	for _, inEffect := range all {
		for _, own := range append(all, Values{}) {
			in := Inheritance{Records: records, Flags: inEffect.Flags()}
			require.Equal(t, inEffect, in.Vote(rollout.InheritingVoter{ID: "new", Directory: "2"}, own))
			require.Equal(t, own, in.Vote(rollout.InheritingVoter{ID: "first", Directory: "1"}, own))
		}
	}
}

// Nodes of two releases compare these strings, and the leader stores them.
func TestStoredFlags(t *testing.T) {
	v := Values{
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
	}, v.Flags())
}

func TestLongRuleDoesNotHideAForgottenFlag(t *testing.T) {
	first, added := Values{RetentionTime: 365, DefaultRule: 90}.Flags(), Values{RetentionTime: 365, DefaultRule: 15}.Flags()
	voters := []rollout.InheritingVoter{{ID: "first", Directory: "1", Values: first}, {ID: "new", Directory: "2", Values: added}}
	record := rollout.InheritedRecord{}.Next(voters[:1], first, nil).Next(voters, first, nil)
	require.Equal(t, []string{"first"}, record.Holders("new", "storage.tsdb.retention.time"))
}

func TestTieBetweenPercentagesSettles(t *testing.T) {
	of := func(percentage float64, bytes int64) Values {
		return Values{RetentionPercentage: percentage, RetentionSize: bytes}
	}
	p := Poll{Voters: 4, Values: []Values{of(50, 1), of(60, 4), of(60, 2), of(50, 3)}}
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
			p.Values = append(p.Values, Values{RetentionTime: age})
		}
		require.Equal(t, Values{RetentionTime: tc.want}.Flags(), p.FlagsInEffect(Values{RetentionTime: 5}.Flags(), entry.Settings{}), name)
	}
}

func TestHeirsFollowOnlyAHarmlessChange(t *testing.T) {
	size := func(bytes int64) Values { return Values{RetentionSize: bytes} }
	age := func(d time.Duration) Values { return Values{RetentionTime: d} }
	bucket := func(d time.Duration) Values { return Values{Bucket: true, BucketRetention: d} }
	for name, x := range map[string]struct {
		before, heirs, after Values
		follows              bool
	}{
		"size":                 {size(100), size(500), size(1), false},
		"first size limit":     {size(0), size(500), size(1), false},
		"percentage":           {size(100), size(0), Values{RetentionPercentage: 1}, false},
		"time":                 {age(365), age(15), age(1), false},
		"default rule":         {age(365), age(15), Values{RetentionTime: 365, DefaultRule: 1}, false},
		"bucket":               {bucket(365), bucket(0), bucket(1), false},
		"undo window":          {Values{UndoWindow: time.Hour}, Values{}, Values{UndoWindow: -1}, false},
		"policy":               {Values{RetentionPolicy: "a"}, Values{}, Values{RetentionPolicy: "b"}, false},
		"raised":               {size(100), size(500), size(200), true},
		"removed":              {size(100), size(500), size(0), true},
		"the heirs' own value": {size(100), size(50), size(50), true},
		"all would drop it":    {age(365), age(15), age(30), true},
		"no retention setting": {Values{MaxExemplars: 9}, Values{}, Values{MaxExemplars: 1}, true},
	} {
		inEffect := x.before.Flags()
		voters := []rollout.InheritingVoter{
			{ID: "a", Directory: "1", Values: inEffect},
			{ID: "b", Directory: "2", Values: x.heirs.Flags()},
			{ID: "c", Directory: "3", Values: x.heirs.Flags()},
		}
		record := rollout.InheritedRecord{}.Next(voters[:1], inEffect, nil).Next(voters, inEffect, nil)
		voters[0].Values = x.after.Flags()
		record = record.Next(voters, inEffect, guards(false)).Next(voters, inEffect, guards(false))
		want := x.before
		if x.follows {
			want = x.after
		}
		in := Inheritance{Records: rollout.InheritedRecords{rollout.Flags: record}, Flags: inEffect}
		require.Equal(t, want.Flags(), in.Vote(voters[1], x.heirs).Flags(), name)
	}
}
