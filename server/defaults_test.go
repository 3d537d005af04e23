// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"cmp"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/monitor/rules"
	"github.com/deucaliondb/deucalion/server/reload"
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

func TestMinimalConfig(t *testing.T) {
	got, err := effective(t, Config{})
	require.NoError(t, err)
	want := DefaultConfig()
	require.Equal(t, want.DataDir, got.DataDir)
	require.Equal(t, reload.FileConfig{Path: "prometheus.yml", Optional: true}, got.File)
	require.Equal(t, want.Query.Engine, got.Query.Engine)
	require.Equal(t, rules.Options{QueueCapacity: want.Rules.QueueCapacity, MaxBatchSize: want.Rules.MaxBatchSize}, got.Rules)
}

func TestMeaningfulZerosAreKept(t *testing.T) {
	cfg := Config{File: reload.FileConfig{Optional: true}, Rules: rules.Options{ResendDelay: time.Second}}
	got, err := effective(t, cfg)
	require.NoError(t, err)
	require.Equal(t, cfg.File, got.File)
	require.Equal(t, time.Second, got.Rules.ResendDelay)
	require.Zero(t, got.Rules.ForGracePeriod)
	require.False(t, got.Rules.Drain)
	require.Zero(t, got.Storage)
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
