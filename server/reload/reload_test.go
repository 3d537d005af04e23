// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package reload

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/notifications"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/server/shutdown"
)

// newTestReloader returns a reloader that has loaded file and works without a cluster.
func newTestReloader(t *testing.T, file FileConfig) *Reloader {
	t.Helper()
	o := Options{File: file, DataDir: t.TempDir(), Parser: parser.NewParser(parser.Options{}), Logger: slog.New(slog.DiscardHandler)}
	r, err := New(o, notifications.NewNotifications(1, nil), nil)
	require.NoError(t, err)
	r.clusterLabels = func(own labels.Labels) labels.Labels { return own }
	r.applySettings = func(context.Context) error { return nil }
	r.isIsland = func() bool { return false }
	r.hasQuorum = func() bool { return true }
	return r
}

// During an election, a reload succeeds, because the file is valid and loaded. The log says which
// settings are not in effect yet.
func TestReloadWithoutLeader(t *testing.T) {
	r := newTestReloader(t, FileConfig{Path: filepath.Join(t.TempDir(), "c.yml"), Optional: true})
	r.applySettings = func(ctx context.Context) error {
		_, ok := ctx.Deadline()
		require.True(t, ok)
		return cluster.ErrNoLeader
	}
	var log strings.Builder
	r.logger = slog.New(slog.NewTextHandler(&log, nil))
	require.NoError(t, r.Reload())
	require.Regexp(t, "level=WARN .*this node has the new configuration, but", log.String())
	ok, _ := r.LastReload()
	require.True(t, ok)
}

func TestReasonOfFailedReloadHasNoSecrets(t *testing.T) {
	path := filepath.Join(t.TempDir(), "c.yml")
	r := newTestReloader(t, FileConfig{Path: path, Optional: true})
	require.NoError(t, os.WriteFile(path, []byte("scrape_configs:\n- job_name: a\n  basic_auth: hunter2\n"), 0o600))
	require.Error(t, r.Reload())
	require.Contains(t, r.status.Load().reason, "line 3: cannot unmarshal !!str into")
	require.NotContains(t, r.status.Load().reason, "hunter2")
}

func TestReloadWithoutQuorumSucceeds(t *testing.T) {
	r := newTestReloader(t, FileConfig{Path: filepath.Join(t.TempDir(), "c.yml"), Optional: true})
	waits := 0
	r.applySettings = func(context.Context) error { waits++; return cluster.ErrNoLeader }
	r.hasQuorum = func() bool { return false }
	require.NoError(t, r.Reload())
	r.isIsland = func() bool { return true }
	require.NoError(t, r.Reload())
	require.Equal(t, 1, waits, "an island must not wait for a leader")
}

// Automatic reloads detect every change since the last load, no matter what triggered that load,
// and do not reload an unchanged file.
func TestAutoReloadDetectsChanges(t *testing.T) {
	file := filepath.Join(t.TempDir(), "c.yml")
	write := func(text string) { require.NoError(t, os.WriteFile(file, []byte(text), 0o600)) }
	write("global: {scrape_interval: 11s}")
	r := newTestReloader(t, FileConfig{Path: file, AutoReload: true})
	auto := &autoReloader{reloader: r, interval: time.Minute}
	applied, applyErr := 0, error(nil)
	r.Subscribe("count", func(*config.Config) error { applied++; return applyErr })
	write("global: {scrape_interval: 12s}") // The file changes during startup.
	require.NoError(t, r.applyInitial())
	require.Equal(t, 1, applied)
	settle(auto)
	require.Equal(t, 2, applied)
	settle(auto)
	require.Equal(t, 2, applied)

	write("global: {scrape_interval: 13s}")
	require.NoError(t, r.Reload()) // as for SIGHUP or /-/reload
	require.Equal(t, 3, applied)
	settle(auto)
	require.Equal(t, 3, applied, "the file has already been applied")

	write("global: {scrape_interval: 14s}")
	applyErr = fmt.Errorf("not now")
	settle(auto)
	require.Equal(t, 4, applied)
	applyErr = nil
	settle(auto)
	require.Equal(t, 5, applied, "a failed reload is retried")
	settle(auto)
	require.Equal(t, 5, applied)

	write("nonsense: [")
	settle(auto)
	require.False(t, r.status.Load().ok)
	write("global: {scrape_interval: 14s}") // Restore the file that is in effect.
	settle(auto)
	require.True(t, r.status.Load().ok)
	require.Equal(t, 6, applied)
}

// A reload can block on a component, for example on a rule evaluation, until the shutdown stops
// that component. The shutdown must therefore not wait for the reload first.
func TestStopDuringReload(t *testing.T) {
	r := newTestReloader(t, FileConfig{Path: filepath.Join(t.TempDir(), "c.yml"), Optional: true})
	reloading, aborted := make(chan struct{}), make(chan struct{})
	r.Subscribe("slow", func(*config.Config) error {
		close(reloading)
		<-aborted
		return nil
	})
	requests := make(chan struct{}, 1)
	var steps shutdown.Stack
	steps.DeferTimeout(WaitTimeout, r.Wait)
	steps.DeferFunc(func() { close(aborted) })
	steps.DeferFunc(r.StartWatching(requests))
	requests <- struct{}{}
	<-reloading
	stopped := make(chan error, 1)
	go func() { stopped <- steps.Run(context.Background()) }()
	select {
	case err := <-stopped:
		require.NoError(t, err)
	case <-time.After(30 * time.Second):
		t.Fatal("the shutdown is blocked by the reload")
	}
}
