// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

func TestCardinalityCommand(t *testing.T) {
	base := launch(t, t.TempDir()).ready(t)
	execute := func(want int, args ...string) string {
		t.Helper()
		stdout, stderr, code := runCLI(t, append([]string{"cardinality", "--url=" + base}, args...)...)
		require.Equal(t, want, code, stderr)
		return stdout + stderr
	}
	require.Contains(t, execute(cli.ExitOK), "No matching series")
	for _, name := range []string{"a", "b\n\x1b[2J"} {
		require.Equal(t, http.StatusNoContent, writeAt(t, base, name, time.Now(), 1))
	}
	require.Regexp(t, `(?s)^2 active series.*\nTEAM .*\n\(none\) +2 +2.0 .*\nb\\n\\x1b\[2J +1 .*\n__name__ +2\n`, execute(cli.ExitOK, "--by=team"))
	require.Contains(t, execute(cli.ExitOK, "--match=a", "-o", "json"), `"totalSeries": 1,`)
	require.Contains(t, execute(cli.ExitOK, "--start=1d"), "2 active series")
	require.Contains(t, execute(cli.ExitOK, "--start=2020-01-01", "--end=1577923200"), "from 2020-01-01T00:00:00Z to 2020-01-02T00:00:00Z")
	require.Contains(t, execute(cli.ExitUsage, "--start=yesterday"), `--start: invalid time "yesterday"; use an age`)
	require.Contains(t, execute(cli.ExitUsage, "--start=30"), "lacks a unit")
	require.Contains(t, execute(cli.ExitOK, "--consistency=local"), "2 active series")
	require.Contains(t, execute(cli.ExitUsage, "--limit=0"), "at least 1")
}
