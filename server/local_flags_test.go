// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/settings"
)

func TestWarnsAboutUnequalFlags(t *testing.T) {
	member := func(id string, change func(*Config)) (s peers.Status) {
		cfg := DefaultConfig()
		change(&cfg)
		flags, err := json.Marshal(localFlags(&cfg))
		require.NoError(t, err)
		s.ID, s.Role, s.Told = id, peers.RoleFollower, map[string]json.RawMessage{protocol.LocalFlagsField.Name(): flags}
		return s
	}
	warnings := func(change func(*Config)) []string {
		unreported := peers.Status{ID: "c", Role: peers.RoleFollower}
		return settings.Warnings([]peers.Status{member("a", func(*Config) {}), member("b", change), unreported})
	}
	require.Empty(t, warnings(func(c *Config) { c.Query.MaxConcurrency++ }))
	for want, change := range map[string]func(*Config){
		"--cluster.island-after differs between the nodes (a: 15s, b: 0s)":  func(c *Config) { c.Cluster.IslandAfter = 0 },
		"--query.lookback-delta differs between the nodes (a: 5m, b: 1m)":   func(c *Config) { c.Query.Engine.LookbackDelta = time.Minute },
		"--query.max-samples differs between the nodes (a: 50000000, b: 1)": func(c *Config) { c.Query.Engine.MaxSamples = 1 },
		"--query.timeout differs between the nodes (a: 2m, b: 1s)":          func(c *Config) { c.Query.Engine.Timeout = time.Second },
	} {
		require.Equal(t, []string{want + ", and each uses its own value; configure all nodes alike"}, warnings(change))
	}
}
