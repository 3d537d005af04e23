// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"bytes"
	"cmp"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/redact"
	"github.com/deucaliondb/deucalion/server/reload"
	"github.com/deucaliondb/deucalion/storage"
)

// load loads text as the configuration file of a server that is configured with cfg.
func load(t *testing.T, text string, cfg Config) (*reload.Config, error) {
	t.Helper()
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(text), 0o600))
	return loadFrom(dir, cfg)
}

// loadFrom is like load for the file prometheus.yml in dir.
func loadFrom(dir string, cfg Config) (*reload.Config, error) {
	cfg.File.Path = filepath.Join(dir, "prometheus.yml")
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	s, err := New(cfg)
	if err != nil {
		return nil, err
	}
	return s.reloader.Config(), nil
}

func TestConfigSettings(t *testing.T) {
	for text, want := range map[string]entry.Settings{
		"":                                {OutOfOrderWindow: time.Hour, MaxExemplars: 100_000},
		"global: {scrape_interval: 5s}":   {OutOfOrderWindow: time.Hour, MaxExemplars: 100_000},
		"storage: {}":                     {OutOfOrderWindow: time.Hour, MaxExemplars: 100_000},
		"scrape_configs: []\nrule_files:": {OutOfOrderWindow: time.Hour, MaxExemplars: 100_000},
		"storage: {tsdb: {out_of_order_time_window: 30m}}":                                   {OutOfOrderWindow: 30 * time.Minute, MaxExemplars: 100_000},
		"storage: {exemplars: {max_exemplars: 7}}":                                           {OutOfOrderWindow: time.Hour, MaxExemplars: 7},
		"storage: {exemplars: {max_exemplars: 0}, tsdb: {out_of_order_time_window: 1500ms}}": {OutOfOrderWindow: 1500 * time.Millisecond},
		"global: {external_labels: {a: b}, evaluation_interval: 30s}\nruntime: {gogc: 90}\n": {OutOfOrderWindow: time.Hour, MaxExemplars: 100_000, ExternalLabels: labels.FromStrings("a", "b")},
	} {
		c, err := load(t, text, Config{})
		require.NoError(t, err, text)
		require.Equal(t, want, c.Settings(), text)
	}
	c, err := load(t, "runtime: {log_level: info}", Config{})
	require.NoError(t, err)
	require.Equal(t, "info", c.LogLevel, "the level in the file is recorded")
	c, err = load(t, "runtime: {gogc: 90}", Config{})
	require.NoError(t, err)
	require.Empty(t, c.LogLevel)
}

// Only an explicit zero turns the window off, also in the text of /api/v1/status/config.
func TestDefaultWindow(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"storage:":            time.Hour,
		"storage: {tsdb: }":   time.Hour,
		"storage: {tsdb: {}}": time.Hour,
		"storage: {tsdb: {retention: {time: 5d}}}":                                                  time.Hour,
		"storage: {tsdb: {out_of_order_time_window: }}":                                             time.Hour,
		"storage: {tsdb: {outofordertimewindow: 0}}":                                                time.Hour, // As Prometheus shows its default.
		"# out_of_order_time_window: 0s":                                                            time.Hour,
		"storage: {tsdb: {out_of_order_time_window: 0s}}":                                           0,
		"storage: {tsdb: {out_of_order_time_window: 0}}":                                            0,
		"storage: {tsdb: {'out_of_order_time_window': '0m'}}":                                       0,
		"storage: {tsdb: {<<: {out_of_order_time_window: 0s}}}":                                     0,
		"storage: {tsdb: {out_of_order_time_window: 90m}}":                                          90 * time.Minute,
		"global: {rule_query_offset: &none 0s}\nstorage: {tsdb: {out_of_order_time_window: *none}}": 0,
	} {
		c, err := load(t, text, Config{})
		require.NoError(t, err, text)
		require.Equal(t, want, c.Settings().OutOfOrderWindow, text)

		shown := redact.Config(*c.File)
		require.Contains(t, shown, "out_of_order_time_window: "+model.Duration(want).String()+"\n", text)
		c, err = load(t, shown, Config{})
		require.NoError(t, err, shown)
		require.Equal(t, want, c.Settings().OutOfOrderWindow, shown)
	}
	for name, file := range map[string]reload.FileConfig{"no file": {Optional: true}, "nothing pushed": {Pushed: true}} {
		c, err := loadFrom(t.TempDir(), Config{File: file, DataDir: t.TempDir()})
		require.NoError(t, err, name)
		require.Equal(t, time.Hour, c.Settings().OutOfOrderWindow, name)
	}
}

func TestInvalidConfigIsRejected(t *testing.T) {
	for _, text := range []string{
		"nonsense: 1", "global: {scrape_interval: x}", "{",
		"scrape_config_files: [scrape.yml]", "rule_files: [rules.yml]",
	} {
		dir := t.TempDir()
		for name, content := range map[string]string{
			"prometheus.yml": text, "scrape.yml": "scrape_configs: [{}]", "rules.yml": "groups: [{name: a, rules: [{expr: '('}]}]",
		} {
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
		}
		_, err := loadFrom(dir, Config{})
		require.Error(t, err, text)
	}
	_, err := loadFrom(t.TempDir(), Config{})
	require.ErrorIs(t, err, os.ErrNotExist)
}

// Start timestamps cannot be combined with XOR chunks. Prometheus also rejects that, both at
// startup and on reload.
func TestStartTimestampsNeedXOR2(t *testing.T) {
	for text, want := range map[string]chunkenc.Encoding{
		"": chunkenc.EncXOR2, "storage: {tsdb: {chunk_encoding: {floats: xor2}}}": chunkenc.EncXOR2, "storage: {tsdb: {chunk_encoding: {floats: xor}}}": chunkenc.EncNone,
	} {
		f := Features{names: []string{"st-storage"}}
		c, err := load(t, text, Config{Features: f})
		if want == chunkenc.EncNone {
			require.ErrorContains(t, err, "do not store start timestamps")
			continue
		}
		require.NoError(t, err)
		require.Equal(t, want, floatEncoding(c.File, f))
		require.Equal(t, want == chunkenc.EncXOR2 && text != "", floatEncoding(c.File, Features{}) == chunkenc.EncXOR2, "without the feature, only the file selects the encoding")
	}
}

// An optional file is used if it exists. Otherwise the built-in defaults apply.
func TestOptionalConfigFile(t *testing.T) {
	cfg := Config{File: reload.FileConfig{Optional: true}}
	c, err := loadFrom(t.TempDir(), cfg)
	require.NoError(t, err)
	require.Equal(t, time.Minute, time.Duration(c.File.GlobalConfig.EvaluationInterval))
	c, err = load(t, "global: {evaluation_interval: 7s}", cfg)
	require.NoError(t, err)
	require.Equal(t, 7*time.Second, time.Duration(c.File.GlobalConfig.EvaluationInterval))
}

func TestConfigWarnsAboutIgnoredSettings(t *testing.T) {
	for text, warnings := range map[string]int{
		"storage: {tsdb: {stale_series_compaction_threshold: 0.5, chunk_encoding: {floats: xor2}}}": 1,
		"storage: {tsdb: {chunk_encoding: {floats: xor}}}":                                          0,
		"": 0,
	} {
		var log bytes.Buffer
		_, err := load(t, text, Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
		require.NoError(t, err)
		require.Equal(t, warnings, strings.Count(log.String(), "This setting of the configuration file has no effect"), text)
	}
}

// Oversized labels must cause an error rather than a panic, because a reload reaches all nodes at
// the same time.
func TestTooLongExternalLabels(t *testing.T) {
	for size, want := range map[int]string{
		storage.MaxLabelBytes: "external_labels are too long",
		16<<20 + 1:            "cannot be read: String too long",
	} {
		_, err := load(t, "global: {external_labels: {a: "+strings.Repeat("x", size)+"}}", Config{})
		require.ErrorContains(t, err, want)
	}
}

func TestConfigFileHints(t *testing.T) {
	load := func(text string) (string, error) {
		var log strings.Builder
		path := filepath.Join(t.TempDir(), "c.yml")
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		_, err := New(Config{File: reload.FileConfig{Path: path, AutoReload: true}, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		return log.String(), err
	}
	for written, warns := range map[string]bool{"120m": true, "2h": false} {
		log, err := load("storage: {tsdb: {retention: {time: " + written + "}}}")
		require.NoError(t, err)
		require.Equal(t, warns, strings.Contains(log, "if you meant months"), log)
	}
	log, err := load("remote_write:\n- basic_auth:\n    password: *hush")
	require.ErrorContains(t, err, "in single quotes (line 3)")
	require.NotContains(t, log+err.Error(), "hush")
}

func TestScrapeConfigFileErrorsNameTheCauseAndNoSecret(t *testing.T) {
	path := filepath.Join(t.TempDir(), "jobs.yml")
	require.NoError(t, os.WriteFile(path, []byte("scrape_configs:\n- job_name: a\n  basic_auth: a:\u00a0hush\n"), 0o600))
	_, err := load(t, "scrape_config_files: ['"+path+"']", Config{})
	require.ErrorContains(t, err, path)
	require.ErrorContains(t, err, "line 3 contains non-breaking spaces")
	require.NotContains(t, err.Error(), "hush")
}
