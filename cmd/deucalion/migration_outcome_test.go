// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/migrate"
)

const migrationDoneMessage = "Migration from Prometheus is complete"

func awaitLogLine(t *testing.T, p *process, text string) {
	t.Helper()
	require.Eventually(t, func() bool { return strings.Contains(p.log.String(), text) }, 30*time.Second, 20*time.Millisecond, "%q in\n%s", text, p.log)
}

func requireOldSamples(t *testing.T, base, want string) {
	t.Helper()
	_, resp, err := get(base + "/api/v1/query?query=count_over_time(old[1d])")
	require.NoError(t, err)
	require.Contains(t, resp, `"`+want+`"]`)
}

// Raising the retention migrates the older samples, but not those that were explicitly deleted.
func TestMigrationFollowsTheRetention(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	writePrometheusData(t, dir, "old", 10)
	before := prometheusFileSums(t, dir)
	p := launch(t, dir, "--storage.tsdb.retention.time=4h", "--web.enable-admin-api")
	base := p.ready(t)
	awaitLogLine(t, p, "older than the retention are left out")
	require.Eventually(t, func() bool {
		_, resp, err := get(base + "/api/v1/query?query=count_over_time(old[1d])<250")
		return err == nil && strings.Contains(resp, "value")
	}, 30*time.Second, 20*time.Millisecond)
	_, body, err := get(base + "/api/v1/query?query=count_over_time(old[1d])")
	require.NoError(t, err)
	require.Contains(t, body, `"warnings":["the result may be incomplete, because the retention is too short`)
	// An hour has 60 samples, because the range is closed and a millisecond shorter.
	from := time.Now().Add(-3 * time.Hour).UTC().Truncate(time.Second)
	resp, err := http.Post(base+"/api/v1/admin/tsdb/delete_series?match[]=old&start="+from.Format(time.RFC3339Nano)+
		"&end="+from.Add(time.Hour-time.Millisecond).Format(time.RFC3339Nano), "", nil)
	require.NoError(t, err)
	require.NoError(t, resp.Body.Close())
	require.Equal(t, http.StatusNoContent, resp.StatusCode)
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGKILL))
	p.exitCode(t)
	require.NotContains(t, p.log.String(), migrationDoneMessage)

	p = launch(t, dir, "--storage.tsdb.retention.time=1d")
	base = p.ready(t)
	awaitLogLine(t, p, migrationDoneMessage)
	requireOldSamples(t, base, "540")
	require.Equal(t, before, prometheusFileSums(t, dir))
}

// Prometheus leaves samples behind that are up to one block older than its retention.
func TestMigrationWithTheUsualExpiredBlock(t *testing.T) {
	dir := t.TempDir()
	writePrometheusData(t, dir, "old", 7)
	p := launch(t, dir, "--storage.tsdb.retention.time=6h")
	base := p.ready(t)
	awaitLogLine(t, p, migrationDoneMessage)
	require.Contains(t, p.log.String(), "The oldest Prometheus samples have expired")
	_, body, err := get(base + "/api/v1/query?query=count_over_time(old[1d])")
	require.NoError(t, err)
	require.NotContains(t, body, "warnings")
}

// migrateWithCorruptBlock starts a node on Prometheus data in dir whose first block is corrupt, and
// waits for the end of the migration. repair restores that block.
func migrateWithCorruptBlock(t *testing.T, dir string) (p *process, repair func()) {
	writePrometheusData(t, dir, "old", 7)
	indexFile := filepath.Join(migrate.Blocks(dir)[0], "index")
	index, err := os.ReadFile(indexFile)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(indexFile, index[:len(index)/2], 0o666))
	p = launch(t, dir, "--web.enable-admin-api")
	p.ready(t)
	awaitLogLine(t, p, "The migration from Prometheus is incomplete")
	return p, func() { require.NoError(t, os.WriteFile(indexFile, index, 0o666)) }
}

// A corrupt block does not stop the migration of the others, and the node reports it.
func TestMigrationReportsUnreadableData(t *testing.T) {
	dir := t.TempDir()
	p, _ := migrateWithCorruptBlock(t, dir)
	base, block := p.ready(t), migrate.Blocks(dir)[0]
	require.Contains(t, p.log.String(), `err="`+filepath.Base(block))
	require.NotContains(t, p.log.String(), migrationDoneMessage)
	_, metrics, err := get(base + "/metrics")
	require.NoError(t, err)
	require.Contains(t, metrics, `deucalion_adopt_incomplete_blocks{reason="error"} 1`)
	_, body, err := get(base + "/api/v1/query?query=count_over_time(old[1d])<420")
	require.NoError(t, err)
	require.Contains(t, body, `"value"`, "the other samples are migrated")
}

// The command completes a migration from a directory of symbolic links. It reports a dangling link,
// and does not write to the directory.
func TestImportFollowsSymbolicLinks(t *testing.T) {
	dir := t.TempDir()
	p, repair := migrateWithCorruptBlock(t, dir)
	base := p.ready(t)
	repair()
	links := t.TempDir()
	for _, target := range append(migrate.Blocks(dir), filepath.Join(dir, "wal"), filepath.Join(dir, "unmounted", "01ARZ3NDEKTSV4RRFFQ69G5FAV")) {
		require.NoError(t, os.Symlink(target, filepath.Join(links, filepath.Base(target))))
	}
	modified := time.Unix(1, 0)
	require.NoError(t, os.Chtimes(links, modified, modified))
	var out bytes.Buffer
	require.NotZero(t, run(t.Context(), []string{"import", "--url=" + base, links}, &out, &out))
	require.Contains(t, out.String(), "the import is incomplete")
	require.Contains(t, out.String(), "01ARZ3NDEKTSV4RRFFQ69G5FAV is a symbolic link")
	requireOldSamples(t, base, "420")
	info, err := os.Stat(links)
	require.NoError(t, err)
	require.True(t, info.ModTime().Equal(modified))
}
