// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/stretchr/testify/require"
)

func TestReloadParsesOnlyChangedRuleFiles(t *testing.T) {
	dir, logger, p := t.TempDir(), slog.New(slog.DiscardHandler), parser.NewParser(parser.Options{})
	kept, edited := filepath.Join(dir, "kept.yml"), filepath.Join(dir, "edited.yml")
	write := func(path, name string) {
		require.NoError(t, os.WriteFile(path, []byte("groups: [{name: g, rules: [{record: "+name+", expr: up}]}]"), 0o644))
	}
	withGlobal := func(global string) *config.Config {
		c, err := config.Load("{global: {"+global+"}, rule_files: ['"+dir+"/*.yml']}", logger)
		require.NoError(t, err)
		return c
	}
	write(kept, "with.dot")
	write(edited, "a")
	first, err := loadConfig(withGlobal(""), nil, p, logger)
	require.NoError(t, err)

	for global, name := range map[string]string{"": "b", "scrape_interval: 5m": "a", "evaluation_interval: 5m": "a", "rule_query_offset: 5m": "a"} {
		write(edited, name)
		want, err := loadConfig(withGlobal(global), nil, p, logger)
		require.NoError(t, err)
		got, err := reloadConfig(&first.ruleSet, withGlobal(global), nil, p, logger)
		require.NoError(t, err)
		require.Equal(t, want.ruleSet, got.ruleSet, global)
		require.Same(t, first.groups[kept], got.groups[kept], global)
	}
	_, err = reloadConfig(&first.ruleSet, withGlobal("metric_name_validation_scheme: legacy"), nil, p, logger)
	require.ErrorContains(t, err, "with.dot")
}

func TestRuleFileErrorsNameTheCharacter(t *testing.T) {
	path := filepath.Join(t.TempDir(), "rules.yml")
	c := &config.Config{GlobalConfig: config.DefaultGlobalConfig, RuleFiles: []string{path}}
	for text, want := range map[string]string{
		"groups:\n\t- name: a\n":     "line 2 is indented with a tab",
		"```yaml\ngroups: []\n```\n": "line 1 is a Markdown code fence",
	} {
		require.NoError(t, os.WriteFile(path, []byte(text), 0o644))
		_, err := loadConfig(c, nil, parser.NewParser(parser.Options{}), slog.New(slog.DiscardHandler))
		require.ErrorContains(t, err, path)
		require.ErrorContains(t, err, want)
	}
}
