// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

func TestQueryCostLimits(t *testing.T) {
	file := filepath.Join(t.TempDir(), "c.yml")
	require.NoError(t, os.WriteFile(file, []byte("global: {query_max_series: 1}\n"), 0o600))
	base := launch(t, t.TempDir(), "--config.file="+file, "--enable-feature=query-cost").ready(t)
	write(t, base, "a", 1)
	code, text, err := get(base + "/api/v1/query?query=a")
	require.NoError(t, err)
	require.Equal(t, 200, code, text)
	write(t, base, "b", 1)
	code, text, err = get(base + `/api/v1/query?query={__name__=~"a|b"}`)
	require.NoError(t, err)
	require.NotEqual(t, 200, code, text)
	require.Contains(t, text, "series")
}

func TestDisableFastPathsTurnsOffTheResultCache(t *testing.T) {
	for flag, cached := range map[string]bool{"--no-query.disable-fast-paths": true, "--query.disable-fast-paths": false} {
		base := launch(t, t.TempDir(), flag).ready(t)
		code, text, err := get(base + "/api/v1/query_range?query=a&start=600&end=1200&step=60")
		require.NoError(t, err)
		require.Equal(t, 200, code, text)
		code, text, err = get(base + "/metrics")
		require.NoError(t, err)
		require.Equal(t, 200, code, text)
		require.Equal(t, cached, strings.Contains(text, "deucalion_result_cache_misses_total 1\n"), flag)
	}
}

func TestQueriesCancelNamesIDFlag(t *testing.T) {
	_, stderr, code := runCLI(t, "queries", "cancel", "abc")
	require.Equal(t, cli.ExitUsage, code)
	require.Contains(t, stderr, "--id=ID")
}
