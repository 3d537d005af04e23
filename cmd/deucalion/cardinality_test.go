// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/internal/cli"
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

func TestCardinalityCommandDetectsOlderNode(t *testing.T) {
	_, out, code := runWithResponse(t, http.StatusOK, `{"status": "success", "data": {"headStats": {"numSeries": 7}}}`, "cardinality")
	require.Equal(t, cli.ExitFailed, code)
	require.Contains(t, out, "ask an upgraded node")
}

func TestCardinalityCommandFailsOverPastOlderNode(t *testing.T) {
	node := func(data string) string {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/api/v1/status/tsdb" && r.FormValue("consistency") != "local" {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
			fmt.Fprintf(w, `{"status": "success", "data": %s}`, data)
		}))
		t.Cleanup(s.Close)
		return s.URL
	}
	older, upgraded := node(`{}`), node(`{"totalSeries": 7, "seriesCountByFocusLabelValue": []}`)
	stdout, stderr, code := runCLI(t, "cardinality", "--consistency=local", "--url="+older+","+upgraded)
	require.Equal(t, cli.ExitOK, code, stderr)
	require.Contains(t, stdout, "7 active series")
}
