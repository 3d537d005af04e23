// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"bufio"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/backup"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/storage/expiry"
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
		got, err := p.confirm(t.Context(), []string{"Alertmanager http://am"})
		require.NoError(t, err)
		require.Equal(t, want, got)
		require.Regexp(t, `(?s)http://am.*Type "yes"`, out.String())
	}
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
