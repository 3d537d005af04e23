// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package history_test

import (
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/client"
	"github.com/deucaliondb/deucalion/test/harness"
)

// TestRestoreIntoBucket restores samples that are older than the local retention: into a new bucket,
// a second time, and after a delete whose mask covers them.
func TestRestoreIntoBucket(t *testing.T) {
	old, end, backups := newBucketFixture(t).cluster(t, 1), lastHalfHour().Add(-72*time.Hour), t.TempDir()
	want := writeSamples(t, old.Nodes, end.Add(-3*time.Hour), end)
	runCommand(t, "backup", "--to="+backups, "--url=http://"+old.Nodes[0].Addr)

	fresh := newBucketFixture(t).cluster(t, 1, "--storage.tsdb.retention.time=1d", "--web.enable-lifecycle")
	n := fresh.Nodes[0]
	post := func(path string) {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+n.Addr+path, nil)
		require.NoError(t, err)
		resp, err := http.DefaultClient.Do(req)
		require.NoError(t, err)
		require.NoError(t, resp.Body.Close())
		require.Less(t, resp.StatusCode, 300)
	}
	writeSamples(t, fresh.Nodes, lastHalfHour().Add(-4*time.Hour), lastHalfHour())
	awaitUploaded(t, fresh, end)
	post("/-/reload") // Moves the retention cutoff without the usual delay.
	restore := func() string {
		out := runCommand(t, "restore", "--from="+backups, "--url=http://"+n.Addr)
		require.Empty(t, client.Diff(want, before(harness.ReadAll(t, n), end), 5))
		return out
	}
	require.Contains(t, restore(), "serves every sample of the source.")
	require.NotContains(t, restore(), "Imported blocks")
	post("/api/v1/admin/tsdb/delete_series?match[]=" + url.QueryEscape(`{i="1"}`))
	require.Contains(t, restore(), "Imported blocks")
}
