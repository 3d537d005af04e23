// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package reload

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/stretchr/testify/require"
)

// settle polls until no reload is pending.
func settle(a *autoReloader) {
	for range configStablePolls + 1 {
		if a.poll() == a.interval {
			return
		}
	}
}

func TestAutoReloadWaitsForStableFiles(t *testing.T) {
	files := map[string]string{
		"c.yml": "rule_files: [rules.yml]\nscrape_config_files: [jobs.yml]", "rules.yml": "groups: []",
		"jobs.yml": "scrape_configs: []", "policy.yml": "rules: []",
	}
	dir, clock := t.TempDir(), time.Unix(1e9, 0)
	write := func(name, comment string) {
		path := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(path, []byte(files[name]+" # "+comment), 0o600))
		clock = clock.Add(time.Second)
		require.NoError(t, os.Chtimes(path, clock, clock))
	}
	for name := range files {
		write(name, "")
	}
	r := newTestReloader(t, FileConfig{Path: filepath.Join(dir, "c.yml"), AutoReload: true})
	r.loader.policy.path = filepath.Join(dir, "policy.yml")
	auto, whileLoading := &autoReloader{reloader: r, interval: time.Minute}, func() {}
	r.Add(Subscriber{Prepare: Checked(func(*config.Config) error { whileLoading(); return nil }, func(*config.Config) error { return nil })})
	require.NoError(t, r.Reload())

	for name := range files {
		before := r.Config()
		write(name, "half")
		for range configStablePolls {
			require.Equal(t, FilePollInterval, auto.poll())
		}
		whileLoading = func() { write(name, "more") }
		auto.poll()
		whileLoading = func() {}
		require.True(t, r.status.Load().ok, "a postponed reload has not failed")
		for range maxUnstablePolls { // Each poll catches the writer at the same place.
			write(name, "half")
			auto.poll()
		}
		require.Same(t, before, r.Config(), name)
		require.False(t, r.status.Load().ok, "endless writes are reported")

		write(name, "complete")
		settle(auto)
		require.NotSame(t, before, r.Config(), name)
		require.True(t, r.status.Load().ok)
	}
}
