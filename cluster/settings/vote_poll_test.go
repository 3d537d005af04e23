// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

type ages = []time.Duration

// valuesOf returns one voter per age, each with a bucket and with that local and bucket retention.
func valuesOf(of ages) (values []protocol.Settings) {
	for _, age := range of {
		values = append(values, protocol.Settings{RetentionTime: age, Bucket: true, BucketRetention: age})
	}
	return values
}

// running returns s as the settings of an existing, fully upgraded cluster.
func running(s entry.Settings) entry.Settings {
	s.ClusterID, s.MinVersion = "c", entry.Level
	return s
}

func TestRetention(t *testing.T) {
	for name, test := range map[string]struct {
		voters   int
		reported ages
		want     time.Duration
	}{
		"single node":                      {1, ages{5}, 5},
		"two voters":                       {2, ages{1, 5}, 5},
		"one too short":                    {3, ages{1, 5, 5}, 5},
		"one too long":                     {3, ages{5, 0, 5}, 5},
		"all differ":                       {3, ages{9, 1, 5}, 5},
		"absent voter counts as unlimited": {3, ages{9, 1}, 9},
		"majority has no limit":            {3, ages{0, 1, 0}, 0},
		"majority absent":                  {5, ages{1, 1}, 0},
		"half is no majority":              {4, ages{1, 1, 5, 5}, 5},
	} {
		require.Equal(t, test.want, TallyRetention(test.voters, valuesOf(test.reported)).Time.Age(), name)
	}
}

func TestBucketRetention(t *testing.T) {
	for name, test := range map[string]struct {
		current           time.Duration
		fresh, restarting ages
		want              time.Duration
	}{
		"majority sets it":                      {0, ages{5, 5, 0}, nil, 5},
		"one too short":                         {5, ages{1, 5, 5}, nil, 5},
		"restarting voter does not set it":      {0, ages{1, 0}, ages{1}, 0},
		"restarting voter does not shorten":     {5, ages{1, 5}, ages{1}, 5},
		"restarting voter sustains it":          {5, ages{5, 0}, ages{5}, 5},
		"absent voter counts as unlimited":      {5, ages{5, 0}, nil, 0},
		"grows despite a restarting voter":      {5, ages{9, 9}, ages{5}, 9},
		"grows only to the last reported value": {5, ages{7, 0}, ages{5}, 7},
	} {
		p := Poll{Voters: 3, Values: valuesOf(test.fresh), Restarting: valuesOf(test.restarting)}
		got := p.Decide(running(entry.Settings{Bucket: true, BucketRetention: test.current}), entry.Level)
		require.Equal(t, test.want, got.BucketRetention, name)
	}
	p := Poll{Voters: 3, Values: append(valuesOf(ages{1, 5}), protocol.Settings{BucketRetention: 1})}
	require.EqualValues(t, 5, p.Decide(running(entry.Settings{}), entry.Level).BucketRetention,
		"a node without a bucket counts as unlimited")
}

func TestBucket(t *testing.T) {
	with, without := protocol.Settings{Bucket: true, BucketRetention: time.Hour}, protocol.Settings{}
	on, off := running(entry.Settings{Bucket: true}), running(entry.Settings{})
	upgrading := entry.Settings{ClusterID: "c", MinVersion: 8}
	for name, test := range map[string]struct {
		current entry.Settings
		values  []protocol.Settings
		want    bool
	}{
		"leader lacks it":        {on, []protocol.Settings{without, with, with}, true},
		"only the leader has it": {off, []protocol.Settings{with, without, without}, false},
		"tie stays on":           {on, []protocol.Settings{without, with}, true},
		"tie stays off":          {off, []protocol.Settings{with, without}, false},
		"turned on":              {off, []protocol.Settings{without, with, with}, true},
		"turned off":             {on, []protocol.Settings{with, without, without}, false},
		"tie during the upgrade": {upgrading, []protocol.Settings{without, with}, true},
		"upgrade without bucket": {upgrading, []protocol.Settings{without, without, with}, false},
	} {
		require.Equal(t, test.want, Poll{Voters: 3, Values: test.values}.Decide(test.current, entry.Level).Bucket, name)
	}
}

func TestExactMajority(t *testing.T) {
	values := func(n int64, names ...string) protocol.Settings {
		return protocol.Settings{OutOfOrderWindow: time.Duration(n), MaxExemplars: n, ReplicaLabels: names}
	}
	settings := func(n int64, names string) entry.Settings {
		return running(entry.Settings{OutOfOrderWindow: time.Duration(n), MaxExemplars: n, ReplicaLabels: names})
	}
	none, one, two := values(0), values(1, "b", "a"), values(2, "c")
	current := settings(1, "a\nb")
	for name, test := range map[string]struct {
		voters int
		values []protocol.Settings
		want   entry.Settings
	}{
		"leader differs":         {3, []protocol.Settings{none, one, one}, current},
		"majority changes":       {3, []protocol.Settings{one, two, two}, settings(2, "c")},
		"majority removes":       {3, []protocol.Settings{one, none, none}, settings(0, "")},
		"all differ":             {3, []protocol.Settings{none, two, one}, current},
		"other voters are older": {3, []protocol.Settings{two}, current},
		"one of two":             {2, []protocol.Settings{two, one}, current},
		"majority of responses":  {5, []protocol.Settings{two, two, one}, current},
		"single node":            {1, []protocol.Settings{two}, settings(2, "c")},
	} {
		require.Equal(t, test.want, Poll{Voters: test.voters, Values: test.values}.Decide(current, entry.Level), name)
	}
	bootstrap := func(values ...protocol.Settings) entry.Settings {
		return running(Poll{Voters: 3, Values: values}.Decide(entry.Settings{}, entry.Level))
	}
	require.Equal(t, settings(2, "c"), bootstrap(one, two, two))
	require.Equal(t, settings(1, "b\na"), bootstrap(one, two, none), "without a majority the first leader decides")
}

func TestExternalLabels(t *testing.T) {
	label := func(value string) labels.Labels {
		return labels.NewBuilder(labels.FromStrings("cluster", "eu")).Set("x", value).Labels()
	}
	for name, test := range map[string]struct {
		current  string
		reported []string
		want     string
	}{
		"only the leader has it":         {"", []string{"a", "", ""}, ""},
		"added by a majority":            {"", []string{"", "a", "a"}, "a"},
		"leader has a typo":              {"", []string{"b", "a", "a"}, "a"},
		"typo while a voter is absent":   {"", []string{"b", "a"}, ""},
		"typo during a rolling reload":   {"", []string{"b", "a", ""}, ""},
		"per-node label added":           {"", []string{"b", "a", "c"}, "b"},
		"per-node label, another leader": {"a", []string{"b", "a", "c"}, "a"},
		"per-node label, owner absent":   {"a", []string{"b", "c"}, "a"},
		"changed":                        {"a", []string{"b", "b", "b"}, "b"},
		"changed despite a typo":         {"a", []string{"c", "b", "b"}, "b"},
		"changed while a voter is down":  {"a", []string{"b", "b"}, "b"},
		"changed, not on all":            {"a", []string{"b", "b", "a"}, "b"},
		"removed":                        {"a", []string{"", "", ""}, ""},
		"removed, not on all":            {"a", []string{"", "", "a"}, ""},
	} {
		p := Poll{Voters: 3}
		for _, value := range test.reported {
			p.Labels = append(p.Labels, label(value))
		}
		got := p.Decide(running(entry.Settings{ExternalLabels: label(test.current)}), entry.Level)
		require.Equal(t, label(test.want), got.ExternalLabels, name)
	}
	p := Poll{Voters: 3, Labels: []labels.Labels{label("b"), label("a")}}
	require.Equal(t, label("b"), p.Decide(entry.Settings{}, entry.Level).ExternalLabels,
		"a new cluster does not wait for an absent voter")
}

func TestMaxExemplarsFitTheSmallestVoter(t *testing.T) {
	const huge = 5_000_000
	for name, c := range map[string]struct {
		capacities    []int64
		current, want int64
	}{
		"no memory limit":        {[]int64{0, 0, 0}, 10, huge},
		"enough memory":          {[]int64{huge, huge, 0}, huge - 1, huge},
		"one small node":         {[]int64{huge, 300_000, 0}, huge, 300_000},
		"a voter is down":        {[]int64{huge, huge}, 300_000, 300_000},
		"shrink without a voter": {[]int64{huge, 200_000}, 300_000, 200_000},
		"a little more memory":   {[]int64{huge, huge, 320_000}, 300_000, 300_000},
		"much more memory":       {[]int64{huge, huge, 600_000}, 300_000, 600_000},
		"back to the default":    {[]int64{huge, 100_000}, 90_000, 100_000},
	} {
		p := Poll{Voters: 3}
		for _, capacity := range c.capacities {
			p.Values = append(p.Values, protocol.Settings{MaxExemplars: huge, ExemplarCapacity: capacity})
		}
		require.Equal(t, c.want, p.maxExemplars(c.current, false), name)
	}
}
