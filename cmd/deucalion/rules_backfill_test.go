// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

func TestBackfillReadsDirectoriesAndSkipsTestFiles(t *testing.T) {
	base := launch(t, t.TempDir(), "--web.enable-admin-api").ready(t)
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	dir := t.TempDir()
	rules, test := dir+"/team.yml", dir+"/test.yml"
	writeNodeFiles(t, map[string]string{
		rules: "groups: [{name: g, rules: [{record: 'job:one', expr: vector(1)}]}]",
		test:  "{rule_files: [team.yml], tests: []}",
	})
	execute := func(want int, args ...string) string {
		t.Helper()
		stdout, stderr, code := runCLI(t, append([]string{"rules", "backfill", "--start=10m", "--url=" + base}, args...)...)
		require.Equal(t, want, code, stderr)
		require.Contains(t, stderr, "skipping "+test)
		return stdout + stderr
	}
	require.Contains(t, execute(cli.ExitOK, dir, "--namespace=team"), "job:one")
	require.Contains(t, execute(cli.ExitOK, rules, test), "job:one")
	require.Contains(t, execute(cli.ExitFailed, test, "--group=g"), "found no rule files")
}

func TestRulesBackfillRejectsAgeWithoutUnit(t *testing.T) {
	_, stderr, code := runCLI(t, "rules", "backfill", "--group=g", "--start=30")
	require.Equal(t, cli.ExitUsage, code)
	require.Contains(t, stderr, "lacks a unit")
}
