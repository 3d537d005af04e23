// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/progress"
)

func TestBackupLocations(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.MkdirAll("s3:/bucket", 0o777)) // left behind by an earlier release
	require.NoError(t, os.Mkdir("mounted.yml", 0o777))
	require.NoError(t, os.Symlink("unmounted", "link"))
	for location, want := range map[string]string{
		"s3://bucket":                 "does not take a URL",
		"s3:/bucket":                  "does not take a URL",
		"gs://bucket/x":               "does not take a URL",
		"https://me:hunter2@host/x":   "does not take a URL",
		"file:///backups":             "does not take a URL",
		"me@host:backups":             "remote address",
		"minio:9000/bucket":           "remote address",
		"{type: S3, config: hunter2}": "inline configuration",
		"etc/bucket.yml":              "does not exist",
		"BUCKET.YAML":                 "does not exist",
		"mounted.yml":                 "is a directory",
		"~/backups":                   "not expanded",
		"link":                        "symbolic link",
		"":                            "is empty",
		"backups":                     "",
		"a/b/backups.d":               "",
		"backup-2026-01-02T03:04:05Z": "",
		"mounted.yml/":                "",
		"./s3:/bucket":                "",
		t.TempDir():                   "",
	} {
		if _, err := openDestination(location); want == "" {
			require.NoError(t, err, location)
		} else {
			require.ErrorContains(t, err, want, location)
			require.NotContains(t, err.Error(), "hunter2")
		}
	}
	_, err := openSource("backups")
	require.ErrorContains(t, err, "does not exist")
	_, err = openSource("mounted.yml")
	require.NoError(t, err, "backups that were written there by mistake must stay readable")
}

func TestBackupListOfEmptyLocation(t *testing.T) {
	_, stderr, code := runCLI(t, "backup", "list", "--from="+t.TempDir())
	require.Zero(t, code, stderr)
	require.Contains(t, stderr, "no backups yet")
	require.NotContains(t, stderr, "matches")
}

func TestTempDirFallback(t *testing.T) {
	dir := t.TempDir()
	missing := filepath.Join(dir, "missing")
	got, err := firstWritable(missing, dir)
	require.NoError(t, err)
	require.Equal(t, dir, got)
	_, err = firstWritable(missing)
	require.ErrorContains(t, err, "--temp-dir")
}

func TestHungCommandEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start, share := time.Now(), make(chan struct{})
		defer close(share)
		err := abandonIfHung(func(ctx context.Context) error {
			for range 100 {
				time.Sleep(time.Hour)
				progress.Tick(ctx)
			}
			<-share
			return nil
		})(t.Context())
		require.ErrorContains(t, err, "no progress")
		require.InDelta(t, 100*time.Hour+hangLimit, time.Since(start), float64(hangLimit))
	})
}
