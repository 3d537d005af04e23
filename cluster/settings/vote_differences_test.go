// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

func TestDifferences(t *testing.T) {
	const day = 24 * time.Hour
	good := Values{
		RetentionTime: 365 * day, RetentionSize: 8 << 30, RetentionPercentage: 80, Bucket: true,
		OutOfOrderWindow: time.Hour, MaxExemplars: 10, ReplicaLabels: []string{"a", "b"},
	}
	labelsOf := func(cluster, replica string) labels.Labels {
		return labels.FromStrings("cluster", cluster, "replica", replica)
	}
	p := Poll{Voters: 3, Values: []Values{good, good}, Labels: []labels.Labels{labelsOf("eu", "0"), labelsOf("eu", "1")}}
	current := running(p.Decide(entry.Settings{}, entry.Level))
	p.Flags = p.FlagsInEffect(nil, current)
	p.Times, _ = TallyRetention(p.Voters, p.Values).Times(p.Times, nil)

	for name, test := range map[string]struct {
		change func(*Values)
		want   []Difference
	}{
		"equal":            {func(*Values) {}, nil},
		"larger disk":      {func(v *Values) { v.RetentionSize *= 2 }, nil},
		"label order":      {func(v *Values) { v.ReplicaLabels = []string{"b", "a"} }, nil},
		"time":             {func(v *Values) { v.RetentionTime = 12 * time.Minute }, []Difference{{"storage.tsdb.retention.time", "12m", "1y", nil}}},
		"size":             {func(v *Values) { v.RetentionPercentage = 0 }, []Difference{{"storage.tsdb.retention.size", "8GiB", "80%", nil}}},
		"bucket":           {func(v *Values) { v.Bucket = false }, []Difference{{"objstore.config-file", "not set", "set", nil}}},
		"bucket retention": {func(v *Values) { v.BucketRetention = 2 * day }, []Difference{{"objstore.retention", "2d", "unlimited", nil}}},
		"window":           {func(v *Values) { v.OutOfOrderWindow = 0 }, []Difference{{"storage.tsdb.out_of_order_time_window", "0s", "1h", nil}}},
		"exemplars":        {func(v *Values) { v.MaxExemplars = 0 }, []Difference{{"storage.exemplars.max_exemplars", "0", "10", nil}}},
		"replica labels":   {func(v *Values) { v.ReplicaLabels = nil }, []Difference{{"web.remote-write-receiver.replica-label", "not set", "a, b", nil}}},
	} {
		node := good
		test.change(&node)
		require.Equal(t, test.want, p.Differences(node, labelsOf("eu", "1"), current), name)
	}
	require.Equal(t, []Difference{{"global.external_labels", `{cluster="us", replica="2"}`, `{cluster="eu", replica="0"}`, nil}},
		p.Differences(good, labelsOf("us", "2"), current))
}
