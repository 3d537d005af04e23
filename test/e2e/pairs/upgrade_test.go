// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package pairs_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const replicaLabelFlag = "--web.remote-write-receiver.replica-label"

// TestUpgradeWithHAPair replaces the nodes of the binary DEUCALION_PREVIOUS_BIN one by one while an
// HA pair writes. If that version deduplicates, deduplication never pauses. If it does not, the
// replica label is stored until its last node is gone, regardless of the flags of the upgraded nodes.
func TestUpgradeWithHAPair(t *testing.T) {
	previous := os.Getenv("DEUCALION_PREVIOUS_BIN")
	if previous == "" {
		t.Skip("DEUCALION_PREVIOUS_BIN is not set")
	}
	start := filepath.Join(t.TempDir(), "deucalion")
	require.NoError(t, os.Symlink(previous, start))
	const flag = replicaLabelFlag + "=replica"
	options, newFlag, series := local.ClusterOptions{Bin: start}, flag, 2
	if harness.HasFlag(t, previous, replicaLabelFlag) {
		options.Flags, newFlag, series = []string{flag}, "", 1
	}
	c := harness.Prepare(t, options)
	harness.Start(t, c)
	nodes := harness.Clients(t, c.Nodes)

	// write writes a series from both replicas, each to a different node, and returns the stored
	// data.
	write := func(ctx context.Context, name string) (client.Data, error) {
		for i, by := range []string{"a", "b"} {
			row := prompb.TimeSeries{
				Labels:  client.Labels("__name__", name, "replica", by),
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
				require.Len(t, data, series, name)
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
	early := client.Labels("__name__", "before", "replica", "a")
	if series == 1 {
		deduplicated() // The leader must have replicated the setting.
		early = client.Labels("__name__", "before")
	}
	both("before")
	require.NoError(t, os.Remove(start))
	require.NoError(t, os.WriteFile(start, []byte("#!/bin/sh\nexec \"$DEUCALION_BIN\" \"$@\" "+newFlag+"\n"), 0o700))
	for i, n := range c.Nodes {
		if i > 0 {
			both("with_" + c.Nodes[i-1].Name)
		}
		require.NoError(t, n.Stop())
		require.NoError(t, n.Start())
		harness.WaitReady(t, n)
	}
	if series == 1 {
		both("with_all")
	}
	name := deduplicated()
	for _, n := range c.Nodes {
		data := harness.ReadAll(t, n)
		require.Len(t, data[client.Key(client.Labels("__name__", name))], 1)
		require.Len(t, data[client.Key(early)], 1, "earlier samples must be kept")
	}
	harness.Same(t, c)
}
