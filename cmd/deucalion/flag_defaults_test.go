// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/server"
)

// The test compares whole structs, so it also fails for a new flag whose default is missing from
// server.DefaultConfig.
func TestFlagDefaultsMatchDefaultConfig(t *testing.T) {
	t.Setenv("DEUCALION_BACKUP_INTERVAL", "")
	o, err := parse(t)
	require.NoError(t, err)
	got := o.server
	got.Web.API.Status.Flags = nil // Only the command has flags to show.

	want := server.DefaultConfig()
	// The server applies these defaults.
	want.File.Path, want.File.Optional = config.DefaultFile, true
	want.Cluster.Node.ListenAddress = config.SingleNodeAddress
	require.Equal(t, want, got)
}
