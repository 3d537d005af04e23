// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

// Reverting a shorter retention brings back neither the samples that were deleted before the change,
// although the migrated directory has them, nor those that were deleted while they were hidden.
func TestUndoKeepsDeletes(t *testing.T) {
	t.Parallel()
	dir, config := t.TempDir(), filepath.Join(t.TempDir(), "prometheus.yml")
	writePrometheusData(t, dir, "old", 9)
	require.NoError(t, os.WriteFile(config, nil, 0o666))
	p := launch(t, dir, "--config.file="+config, "--web.enable-admin-api", "--web.enable-lifecycle")
	base := p.ready(t)
	awaitLogLine(t, p, migrationDoneMessage)
	setRetention := func(age string) {
		require.NoError(t, os.WriteFile(config, fmt.Appendf(nil, "storage: {tsdb: {retention: {time: %s}}}", age), 0o666))
		resp, err := http.Post(base+"/-/reload", "", nil)
		require.NoError(t, err)
		require.NoError(t, resp.Body.Close())
		require.Equal(t, http.StatusOK, resp.StatusCode)
	}
	deleteHour := func(hoursAgo time.Duration, want int, args ...string) {
		t.Helper()
		from := time.Now().Add(-hoursAgo * time.Hour).UTC().Truncate(time.Second)
		args = append(args, "--url="+base, "--match=old", "--yes",
			"--start="+from.Format(time.RFC3339Nano), "--end="+from.Add(time.Hour-time.Millisecond).Format(time.RFC3339Nano))
		stdout, stderr, code := runCLI(t, append([]string{"delete-series"}, args...)...)
		require.Equal(t, want, code, stdout+stderr)
	}
	deleteHour(8, cli.ExitOK, "--allow-all")
	setRetention("2h")
	awaitLogLine(t, p, "older than the retention are left out")
	deleteHour(5, cli.ExitFailed) // No other series exists.
	write(t, base, "other", 1)
	deleteHour(5, cli.ExitOK)

	setRetention("15d")
	require.Eventually(t, func() bool { return strings.Count(p.log.String(), migrationDoneMessage) == 2 }, 30*time.Second, 20*time.Millisecond)
	requireOldSamples(t, base, "420")
}
