// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// TestUpgradeWithHAPair replaces the nodes one by one while an HA pair writes. Deduplication must
// never pause.
func TestUpgradeWithHAPair(t *testing.T) {
	previous := lastRelease(t)
	c := startRelease(t, previous, replicaLabelFlag)
	nodes := harness.Clients(t, c.Nodes)

	// write writes a series from both replicas, each to a different node, and returns the stored
	// data.
	write := func(ctx context.Context, name string) (client.Data, error) {
		for i, by := range []string{"a", "b"} {
			row := prompb.TimeSeries{
				Labels:  client.Labels("__name__", name, "prometheus_replica", by),
				Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli(), Value: 1}},
			}
			if err := nodes[i].Write(ctx, []prompb.TimeSeries{row}); err != nil {
				return nil, err
			}
		}
		return nodes[2].At(client.Linearizable).Read(ctx, 0, time.Now().UnixMilli(), &prompb.LabelMatcher{Name: "__name__", Value: name})
	}
	both := func(name string) {
		t.Helper()
		// A node that has just restarted may not know the leader yet.
		harness.Await(t, time.Minute, "a write", func(ctx context.Context) error {
			data, err := write(ctx, name)
			if err == nil {
				require.Len(t, data, 1, name)
			}
			return err
		})
	}
	// deduplicated waits until a write of both senders yields one series, and returns its name.
	tries := 0
	deduplicated := func() (name string) {
		t.Helper()
		harness.Await(t, time.Minute, "the writes of both replicas to be deduplicated", func(ctx context.Context) error {
			tries++
			name = fmt.Sprint("deduplicated_", tries)
			data, err := write(ctx, name)
			if err == nil && len(data) != 1 {
				err = errNotYet
			}
			return err
		})
		return name
	}
	deduplicated() // The leader must have replicated the setting.
	both("before")
	for i, n := range c.Nodes {
		if i > 0 {
			both("with_" + c.Nodes[i-1].Name)
		}
		harness.Upgrade(t, n)
	}
	both("with_all")
	name := deduplicated()
	for _, n := range c.Nodes {
		data := harness.ReadAll(t, n)
		require.Len(t, data[client.Key(client.Labels("__name__", name))], 1)
		require.Len(t, data[client.Key(client.Labels("__name__", "before"))], 1, "earlier samples must be kept")
	}
	harness.Same(t, c)
}
