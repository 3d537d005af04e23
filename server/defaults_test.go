// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"cmp"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/statefulset"
	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/monitor/ruler"
)

// effective returns the configuration with which a server would start.
func effective(t *testing.T, cfg Config) (Config, error) {
	t.Helper()
	t.Chdir(t.TempDir())
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	s, err := New(cfg)
	if err != nil {
		return Config{}, err
	}
	return s.cfg, nil
}

func TestClusterPortWithoutCredentials(t *testing.T) {
	peers := []string{"node2:9190"}
	for name, c := range map[string]struct {
		cluster ClusterConfig
		address string // If it is empty, package cluster listens on all interfaces.
		warns   bool
	}{
		"minimal":        {address: "127.0.0.1:9190"},
		"DefaultConfig":  {cluster: DefaultConfig().Cluster, address: "127.0.0.1:9190"},
		"peers":          {cluster: ClusterConfig{Node: cluster.Config{Peers: peers}}, warns: true},
		"siblings":       {cluster: ClusterConfig{Node: cluster.Config{Siblings: &statefulset.Set{}}}, warns: true},
		"three nodes":    {cluster: ClusterConfig{Node: cluster.Config{BootstrapExpect: 3}}, warns: true},
		"Kubernetes":     {cluster: ClusterConfig{Kubernetes: true}, warns: true},
		"key in Secret":  {cluster: ClusterConfig{Kubernetes: true, KeySecret: "key"}},
		"credentials":    {cluster: ClusterConfig{Node: cluster.Config{Peers: peers, Credentials: wire.InsecureCredentials}}},
		"chosen address": {cluster: ClusterConfig{Node: cluster.Config{Peers: peers, ListenAddress: ":9000"}}, address: ":9000"},
	} {
		var log strings.Builder
		got, err := effective(t, Config{Cluster: c.cluster, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		require.NoError(t, err, name)
		require.Equal(t, c.warns, strings.Contains(log.String(), "without authentication"), name)
		require.Equal(t, c.address, got.Cluster.Node.ListenAddress, name)
		// A member of a larger cluster must fail to start on loopback, where its peers cannot reach it.
		require.Equal(t, c.address == "127.0.0.1:9190", got.Cluster.Node.NoClusterFlags, name)
	}
}

func TestMinimalConfig(t *testing.T) {
	got, err := effective(t, Config{})
	require.NoError(t, err)
	want := DefaultConfig()
	require.Equal(t, want.DataDir, got.DataDir)
	require.Equal(t, FileConfig{Path: "prometheus.yml", Optional: true}, got.File)
	require.Equal(t, want.Web.ListenAddresses, got.Web.ListenAddresses)
	require.Equal(t, want.Query.Engine, got.Query.Engine)
	want.Rules.MaxConcurrentEvals = 0
	require.Equal(t, want.Rules, got.Rules)
	require.Equal(t, want.Storage, got.Storage)
	require.Equal(t, want.LongTerm, got.LongTerm)
	require.Equal(t, want.RemoteWrite, got.RemoteWrite)
	require.Equal(t, want.Web.ReadTimeout, got.Web.ReadTimeout)
	require.Equal(t, want.Web.API.Write.Accept, got.Web.API.Write.Accept)
	require.Equal(t, want.Web.API.RemoteRead, got.Web.API.RemoteRead)
	// TestClusterPortWithoutCredentials checks the listener. Package cluster fills in the other two.
	want.Cluster.Node.ListenAddress, want.Cluster.Node.NoClusterFlags = got.Cluster.Node.ListenAddress, true
	want.Cluster.Node.LogStore, want.Cluster.Node.ElectionTimeout = "", 0
	require.Equal(t, want.Cluster, got.Cluster)
}

// In a Config that earlier releases could run, a zero that disables something still does.
func TestMeaningfulZerosAreKept(t *testing.T) {
	cfg := Config{File: FileConfig{Optional: true}, Rules: ruler.Options{ResendDelay: time.Second}}
	cfg.Query.MaxConcurrency = 1
	got, err := effective(t, cfg)
	require.NoError(t, err)
	require.Equal(t, cfg.File, got.File)
	require.Equal(t, time.Second, got.Rules.ResendDelay)
	require.Zero(t, got.Rules.ForGracePeriod)
	require.False(t, got.Rules.Drain)
	require.Zero(t, got.Storage)
	require.False(t, got.DeriveMemoryLimit)
	require.Zero(t, got.LongTerm)
	require.Zero(t, got.Cluster.IslandAfter)
	require.Zero(t, got.Cluster.DigestInterval)
	require.Zero(t, got.Cluster.Node.MinFree)
	require.Zero(t, got.Cluster.Node.UpgradeUndoWindow)
	require.Zero(t, got.Cluster.Node.SnapshotMaxRate)
	require.Zero(t, got.Query.ResultCacheBytes)
	require.Zero(t, got.Web.CORSOrigin)
	require.Zero(t, got.Web.API.Write.Accept)
	require.Zero(t, got.Web.API.RemoteRead.Samples)
}
