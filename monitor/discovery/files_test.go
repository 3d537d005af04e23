// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package discovery

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/discovery/file"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func filesConfig(patterns ...string) *file.SDConfig {
	return &file.SDConfig{Files: patterns, RefreshInterval: file.DefaultSDConfig.RefreshInterval}
}

func replaceFile(t *testing.T, path, content string) {
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
	require.NoError(t, os.WriteFile(path+".tmp", []byte(content), 0o644))
	require.NoError(t, os.Rename(path+".tmp", path))
}

func awaitAddresses(t *testing.T, groups func() []*targetgroup.Group, want ...string) {
	t.Helper()
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		var got []string
		for _, g := range groups() {
			for _, target := range g.Targets {
				got = append(got, string(target[model.AddressLabel]))
			}
		}
		assert.ElementsMatch(t, want, got)
	}, 30*time.Second, 5*time.Millisecond)
}

// startPrometheus runs Prometheus's own discoverer, and returns a function that lists its groups.
func startPrometheus(t *testing.T, cfg file.SDConfig) func() []*targetgroup.Group {
	cfg.RefreshInterval = model.Duration(20 * time.Millisecond) // It misses changes during its first scan.
	o, _ := testOptions(t)
	m := discovery.NewManager(t.Context(), o.Logger, o.Registerer, o.SDMetrics, discovery.Updatert(10*time.Millisecond))
	require.NoError(t, m.ApplyConfig(map[string]discovery.Configs{"job": {&cfg}}))
	go func() { _ = m.Run() }()
	return func() []*targetgroup.Group { return (<-m.SyncCh())["job"] }
}

func TestFilesMatchPrometheus(t *testing.T) {
	t.Chdir(t.TempDir())
	cfg := filesConfig("*.json", "a.json", "*.JSON", "*.yml", "missing/*.yaml")
	m, registry := newTestManager(t)
	own, stock := apply(t, m, map[string]discovery.Configs{"job": {cfg}})["job"].Groups, startPrometheus(t, *cfg)
	step := 0
	expect := func(want ...string) {
		t.Helper()
		for range 2 { // The second marker proves that a whole scan has followed the change.
			step++
			replaceFile(t, "z.yml", fmt.Sprintf("[{targets: [m%d]}]", step))
			all := slices.Concat(want, []string{fmt.Sprint("m", step)})
			awaitAddresses(t, own, all...)
			awaitAddresses(t, stock, all...)
		}
		require.ElementsMatch(t, stock(), own())
	}
	replaceFile(t, "a.json", `[{"targets": ["a"], "labels": {"x": "y", "__meta_filepath": "z"}}, {}, {"targets": ["b", "c"]}]`)
	replaceFile(t, "b.yml", "[{targets: [d]}]")
	expect("a", "b", "c", "d")
	require.Equal(t, 3, testutil.CollectAndCount(registry, "prometheus_sd_file_mtime_seconds"))
	for _, invalid := range []string{"[", "[null]", `[{"unknown": 1}]`, `[{"labels": {"": "x"}}]`} {
		replaceFile(t, "a.json", invalid)
		replaceFile(t, "b.yml", invalid)
		expect("a", "b", "c", "d")
	}
	require.Positive(t, testutil.ToFloat64(m.fileMetrics.readErrors))
	replaceFile(t, "a.json", "")
	replaceFile(t, "b.yml", "")
	expect("a", "b", "c")
	replaceFile(t, "a.json", `[{"targets": ["e"]}]`)
	expect("e")
	require.NoError(t, os.Rename("a.json", "c.JSON"))
	expect("e")
	require.NoError(t, os.Remove("c.JSON"))
	expect()
	require.Equal(t, 2, testutil.CollectAndCount(registry, "prometheus_sd_file_mtime_seconds"))
}

func TestUnchangedFileIsNotDecoded(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a.yml")
	m, _ := newTestManager(t)
	r := newFileReader(newMechanism(m, filesConfig(path)), filesConfig(path), nil)
	var state fileState
	decodes := func(content string) bool {
		require.NoError(t, os.WriteFile(path, []byte(content), 0o644))
		require.NoError(t, os.Chtimes(path, time.Unix(1, 0), time.Unix(1, 0)))
		groups, err := r.read(t.Context(), path, &state)
		require.NoError(t, err)
		return groups != nil
	}
	require.True(t, decodes("[{targets: [a]}]"))
	require.False(t, decodes("[{targets: [a]}]"))
	require.True(t, decodes("[{targets: [b]}]"))
}

// Kubernetes updates a ConfigMap by replacing a symbolic link that no pattern matches.
func TestJobsShareAWatcher(t *testing.T) {
	t.Chdir(t.TempDir())
	m, registry := newTestManager(t)
	watchers := func() int {
		m.watchers.mu.Lock()
		defer m.watchers.mu.Unlock()
		return len(m.watchers.byKey)
	}
	require.NoError(t, os.Symlink("..data/a.yml", "a.yml"))
	configs := map[string]discovery.Configs{"first": {filesConfig("a.yml")}, "second": {filesConfig("*.yml")}}
	for _, version := range []string{"v1", "v2"} {
		sets := apply(t, m, configs)
		replaceFile(t, version+"/a.yml", "[{targets: ["+version+"]}]")
		require.NoError(t, os.Symlink(version, "..new"))
		require.NoError(t, os.Rename("..new", "..data"))
		for _, set := range sets {
			awaitAddresses(t, set.Groups, version)
		}
		require.Equal(t, 1, watchers())
		delete(configs, "first")
	}
	apply(t, m, nil)
	require.Eventually(t, func() bool {
		return watchers() == 0 && testutil.CollectAndCount(registry, "prometheus_sd_file_mtime_seconds") == 0
	}, 30*time.Second, time.Millisecond)
}

func TestHungFileHoldsUpNoOtherJob(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, syscall.Mkfifo("hung.json", 0o644))
	m, _ := newTestManager(t)
	late := &file.SDConfig{Files: []string{"late/a.yml"}, RefreshInterval: model.Duration(10 * time.Millisecond)}
	sets := apply(t, m, map[string]discovery.Configs{"hung": {filesConfig("hung.json")}, "late": {late}})
	pipe, err := os.OpenFile("hung.json", os.O_WRONLY, 0) // Waits for the reader.
	require.NoError(t, err)
	defer pipe.Close()
	require.Zero(t, sets["late"][0].FirstResult(), "a missing file is not an empty result")
	replaceFile(t, "late/a.yml", "[{targets: [a]}]")
	awaitAddresses(t, sets["late"].Groups, "a")
}
