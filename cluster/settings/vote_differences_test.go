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

func TestDifferences(t *testing.T) {
	const day = 24 * time.Hour
	good := protocol.Settings{
		RetentionTime: 365 * day, RetentionSize: 8 << 30, RetentionPercentage: 80, Bucket: true,
		OutOfOrderWindow: time.Hour, MaxExemplars: 10, ReplicaLabels: []string{"a", "b"},
	}
	labelsOf := func(cluster, replica string) labels.Labels {
		return labels.FromStrings("cluster", cluster, "replica", replica)
	}
	p := Poll{Voters: 3, Values: []protocol.Settings{good, good}, Labels: []labels.Labels{labelsOf("eu", "0"), labelsOf("eu", "1")}}
	current := running(p.Decide(entry.Settings{}, entry.Level))
	p.Flags = p.FlagsInEffect(nil, current)
	p.Times, _ = TallyRetention(p.Voters, p.Values).Times(p.Times, nil)

	for name, test := range map[string]struct {
		change func(*protocol.Settings)
		want   []protocol.SettingDifference
	}{
		"equal":            {func(*protocol.Settings) {}, nil},
		"larger disk":      {func(v *protocol.Settings) { v.RetentionSize *= 2 }, nil},
		"label order":      {func(v *protocol.Settings) { v.ReplicaLabels = []string{"b", "a"} }, nil},
		"time":             {func(v *protocol.Settings) { v.RetentionTime = 12 * time.Minute }, []protocol.SettingDifference{{Setting: "storage.tsdb.retention.time", Value: "12m", InEffect: "1y", InheritedFrom: nil}}},
		"size":             {func(v *protocol.Settings) { v.RetentionPercentage = 0 }, []protocol.SettingDifference{{Setting: "storage.tsdb.retention.size", Value: "8GiB", InEffect: "80%", InheritedFrom: nil}}},
		"bucket":           {func(v *protocol.Settings) { v.Bucket = false }, []protocol.SettingDifference{{Setting: "objstore.config-file", Value: "not set", InEffect: "set", InheritedFrom: nil}}},
		"bucket retention": {func(v *protocol.Settings) { v.BucketRetention = 2 * day }, []protocol.SettingDifference{{Setting: "objstore.retention", Value: "2d", InEffect: "unlimited", InheritedFrom: nil}}},
		"window":           {func(v *protocol.Settings) { v.OutOfOrderWindow = 0 }, []protocol.SettingDifference{{Setting: "storage.tsdb.out_of_order_time_window", Value: "0s", InEffect: "1h", InheritedFrom: nil}}},
		"exemplars":        {func(v *protocol.Settings) { v.MaxExemplars = 0 }, []protocol.SettingDifference{{Setting: "storage.exemplars.max_exemplars", Value: "0", InEffect: "10", InheritedFrom: nil}}},
		"replica labels":   {func(v *protocol.Settings) { v.ReplicaLabels = nil }, []protocol.SettingDifference{{Setting: "web.remote-write-receiver.replica-label", Value: "not set", InEffect: "a, b", InheritedFrom: nil}}},
	} {
		node := good
		test.change(&node)
		require.Equal(t, test.want, p.Differences(node, labelsOf("eu", "1"), current), name)
	}
	require.Equal(t, []protocol.SettingDifference{{Setting: "global.external_labels", Value: `{cluster="us", replica="2"}`, InEffect: `{cluster="eu", replica="0"}`, InheritedFrom: nil}},
		p.Differences(good, labelsOf("us", "2"), current))
}
