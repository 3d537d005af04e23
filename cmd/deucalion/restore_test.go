// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/backup"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/config/bundle"
	"github.com/deucaliondb/deucalion/internal/lifecycle/expiry"
)

func TestSkippedBlocksNameBothRemedies(t *testing.T) {
	var out strings.Builder
	printRestorePlan(&out, backup.Plan{Expired: 2, Retention: time.Hour})
	require.Contains(t, out.String(), "--storage.tsdb.retention.time")
	require.Contains(t, out.String(), "--storage.retention.policy-file")
}

func TestRestoreSummaryNamesExceptions(t *testing.T) {
	for want, r := range map[string]backup.Result{
		"every sample of the source.":            {},
		"retention: 5 samples before 1970-01-02": {Expired: 5, ExpiredBefore: time.Unix(86400, 0)},
		"series: samples before 1970-01-02":      {Policy: expiry.Policy{{Cutoff: 86400_000}}},
		"possibly missing: 1 block with":         {Gaps: []backup.Gap{{Blocks: make([]ulid.ULID, 1)}}},
		"finished with 1 accepted gap.":          {Unreadable: []error{io.ErrUnexpectedEOF}},
		"after the backup: 7 samples":            {Deleted: 7},
		"not counted: samples from 1970":         {Uncounted: []backup.Gap{{}}},
		"found no samples from 1970":             {Holes: []backup.Gap{{}}},
		"expected to drop about 3 samples":       {OverSize: 3},
	} {
		var out strings.Builder
		printRestoreResult(&out, backup.Plan{Backup: &backup.Backup{}}, r, time.Time{})
		require.Contains(t, out.String(), want)
	}
}

func TestLocationOneLevelTooDeep(t *testing.T) {
	parent := t.TempDir()
	folder := filepath.Join(parent, "backup")
	require.NoError(t, os.Mkdir(folder, 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(folder, "20261224T020000Z-5c1e90ab.json"), []byte("{}"), 0o600))
	_, err := openRoot(t.Context(), openSource, folder+"/")
	require.ErrorContains(t, err, "pass its parent, "+parent)
	_, err = openRoot(t.Context(), openSource, parent)
	require.NoError(t, err)
}

func TestReceiverPrompt(t *testing.T) {
	for answer, want := range map[string]bool{"yes\n": true, "no\n": false, "": false} {
		var out strings.Builder
		p := receiverPrompt{terminal: bufio.NewReader(strings.NewReader(answer)), out: &out}
		require.Equal(t, want, p.confirm(t.Context(), []string{"Alertmanager http://am"}))
		require.Regexp(t, `(?s)http://am.*Type "yes"`, out.String())
	}
}

func TestRestoreWithholdsReceivers(t *testing.T) {
	t.Parallel()
	receiver := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(receiver.Close)
	config, backups, address := t.TempDir(), t.TempDir(), receiver.Listener.Addr().String()
	require.NoError(t, os.WriteFile(filepath.Join(config, "prometheus.yml"), fmt.Appendf(nil, `
storage: {tsdb: {retention: {time: 1y}}}
alerting: {alertmanagers: [{static_configs: [{targets: [%q]}]}]}
`, address), 0o600))
	execute := func(base string, args ...string) string {
		t.Helper()
		stdout, stderr, code := runCLI(t, append(args, "--url="+base)...)
		require.Zero(t, code, stderr)
		return stdout + stderr
	}
	start := func() string {
		return launch(t, t.TempDir(), "--web.enable-admin-api", "--config.source=cluster").ready(t)
	}
	source, target := start(), start()
	running := func() string {
		_, text, err := get(target + "/api/v1/status/config")
		require.NoError(t, err)
		return text
	}
	execute(source, "config", "push", config)
	require.Equal(t, http.StatusNoContent, writeAt(t, source, "kept", time.Now().Add(-30*24*time.Hour), 1))
	write(t, source, "kept", 2)
	require.NotContains(t, execute(source, "backup", "--to="+backups), "warning")
	require.NotContains(t, execute(source, "restore", "--from="+backups), address, "the source already has the receivers")

	for range 2 {
		out := execute(target, "restore", "--from="+backups)
		require.Contains(t, out, "Alertmanager http://"+address)
		require.Contains(t, out, "SENDS NO ALERTS")
		require.Contains(t, out, "serves every sample of the source.")
		require.NotContains(t, running(), address)
	}
	require.NotContains(t, execute(target, "restore", "--from="+backups, "--yes"), "SENDS NO ALERTS")
	require.Contains(t, running(), address)
	execute(target, "config", "push", config)

	require.NoError(t, errors.Join(os.Chmod(backups, 0o755), os.Chmod(filepath.Join(backups, "backup"), 0o755)))
	manifest := &backup.Backup{Config: &bundle.Stored{}}
	name := filepath.Join(backups, "backup", manifest.Name()+".json")
	require.NoError(t, errors.Join(os.WriteFile(name, nil, 0o600), os.Chmod(name, 0o644)))
	var warning strings.Builder
	warnIfWorldReadable(&warning, manifest, backups)
	require.Contains(t, warning.String(), "chmod o=")
}

func TestWrongPlaceForRestoreNamesRemedy(t *testing.T) {
	login := filepath.Join(t.TempDir(), "backup-http.yml")
	_, err := openSource(filepath.Join(t.TempDir(), "share"))
	require.ErrorContains(t, err, "run the command on a node")
	unauthorized := &client.StatusError{Code: http.StatusUnauthorized}
	require.Equal(t, unauthorized, explainLoginOnNode(unauthorized, "", login), "not on a node")
	require.NoError(t, os.WriteFile(login, nil, 0o600))
	require.ErrorContains(t, explainLoginOnNode(unauthorized, "", login), "--http.config.file="+login)
	require.ErrorContains(t, explainLoginOnNode(&client.StatusError{Code: http.StatusForbidden}, login, login), "the role admin")
	require.ErrorContains(t, explainDenied(&fs.PathError{Path: "/mnt/backup", Err: fs.ErrPermission}), "sudo -u deucalion")
}
