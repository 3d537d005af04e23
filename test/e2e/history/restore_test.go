// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package history_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// TestRestoreIntoBucket restores samples that are older than the local retention: into a new bucket,
// a second time, and after a delete whose mask covers them.
func TestRestoreIntoBucket(t *testing.T) {
	t.Parallel()
	old, end, backups := newBucketFixture(t).cluster(t, 1), present.Add(-72*time.Hour), t.TempDir()
	want := writeSamples(t, old.Nodes, end.Add(-3*time.Hour), end)
	runCommand(t, "backup", "--to="+backups, "--url=http://"+old.Nodes[0].Addr)

	fresh := newBucketFixture(t).cluster(t, 1, "--storage.tsdb.retention.time=1d", "--web.enable-lifecycle")
	n := fresh.Nodes[0]
	post := func(path string) { postTo(t, n.Addr, path) }
	writeSamples(t, fresh.Nodes, present.Add(-4*time.Hour), present)
	awaitUploaded(t, fresh, end)
	post("/-/reload") // Moves the retention cutoff without the usual delay.
	restore := func(flags ...string) string {
		out := runCommand(t, append([]string{"restore", "--from=" + backups, "--url=http://" + n.Addr}, flags...)...)
		require.Empty(t, client.Diff(want, before(harness.ReadAll(t, n), end), 5))
		return out
	}
	require.Contains(t, restore(), "serves every sample of the source.")
	require.NotContains(t, restore(), "Imported blocks")
	post("/api/v1/admin/tsdb/delete_series?match[]=" + url.QueryEscape(`{i="1"}`))
	require.Contains(t, runCommand(t, "restore", "--from="+backups, "--url=http://"+n.Addr), "excluded by deletes after the backup")
	require.NotEmpty(t, client.Diff(want, before(harness.ReadAll(t, n), end), 5), "the deleted samples must stay deleted")
	require.Contains(t, restore("--ignore-later-deletes"), "Imported blocks")
}

func postTo(t *testing.T, addr, path string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+addr+path, nil)
	require.NoError(t, err)
	resp, err := http.DefaultClient.Do(req)
	require.NoError(t, err)
	require.NoError(t, resp.Body.Close())
	require.Less(t, resp.StatusCode, 300)
}

// TestRestoreBeyondTheNodes recovers samples that were only in the bucket: after a wrong delete, in
// a new cluster that inherits the delete, and after the loss of the bucket.
func TestRestoreBeyondTheNodes(t *testing.T) {
	t.Parallel()
	p, flags := newBucketFixture(t), []string{"--storage.tsdb.retention.time=1d", "--web.enable-lifecycle"}
	c, end := p.cluster(t, 1, flags...), present.Add(-96*time.Hour)
	n := c.Nodes[0]
	writeSamples(t, c.Nodes, end.Add(-3*time.Hour), end)
	writeSamples(t, c.Nodes, present.Add(-4*time.Hour), present)
	harness.Await(t, 2*time.Minute, "the old samples to leave the node", func(context.Context) error {
		postTo(t, n.Addr, "/-/reload") // Moves the retention cutoff without the usual delay.
		if harness.Metrics(t, n).Sum("deucalion_ship_local_timestamp_seconds") < float64(end.Unix()) {
			return errors.New("the node still has them")
		}
		return nil
	})
	postTo(t, n.Addr, "/api/v1/admin/tsdb/delete_series?match[]="+url.QueryEscape(`{i="0"}`))
	want, backups, copies := harness.ReadAll(t, n), t.TempDir(), t.TempDir()
	require.Len(t, want, 4)
	runCommand(t, documentedCommand(t, "backup .*--no-self-contained", backups, n.Addr)...)
	selfContained := []string{"backup", "--to=" + copies, "--url=" + n.Addr}
	require.Contains(t, runCommand(t, selfContained...), "Stored a block")
	require.NotContains(t, runCommand(t, selfContained...), "Stored a block")
	require.Regexp(t, "is good: .* blocks? in long-term storage", runCommand(t, "backup", "verify", "--from="+backups))

	postTo(t, n.Addr, "/api/v1/admin/tsdb/delete_series?match[]="+url.QueryEscape(`{i="1"}`))
	harness.Await(t, time.Minute, "both deletes to reach the owner record", func(context.Context) error {
		records, err := filepath.Glob(filepath.Join(p.dir, "deucalion", "*.json"))
		require.NoError(t, err)
		require.Len(t, records, 1)
		text, err := os.ReadFile(records[0])
		if err == nil && strings.Count(string(text), `"delete"`) < 2 {
			err = fmt.Errorf("the record is %s", text)
		}
		return err
	})
	require.NoError(t, n.Kill())
	n = p.cluster(t, 1, flags...).Nodes[0]
	// The second delete covers three hours in the bucket, and four in the backup.
	require.Regexp(t, "420 samples; .* --ignore-later-deletes", runCommand(t, "restore", "--from="+backups, "--url="+n.Addr))
	runCommand(t, "restore", "--from="+backups, "--url="+n.Addr, "--ignore-later-deletes")
	require.Empty(t, client.Diff(want, harness.ReadAll(t, n), 5))

	require.NoError(t, n.Kill())
	require.NoError(t, os.RemoveAll(p.dir))
	out := runCommand(t, "backup", "verify", "--from="+backups, "--accept-gaps")
	require.Contains(t, out, "possibly missing")
	require.NotContains(t, out, "is good")
	n = newBucketFixture(t).cluster(t, 1, flags...).Nodes[0]
	require.Contains(t, runCommand(t, "restore", "--from="+copies, "--url="+n.Addr), "every sample of the source.")
	require.Empty(t, client.Diff(want, harness.ReadAll(t, n), 5))
}
