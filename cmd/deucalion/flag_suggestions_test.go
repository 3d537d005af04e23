// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

func TestMisspelledFlagGetsASuggestion(t *testing.T) {
	for args, want := range map[string]string{
		"--config.fiel=hunter2":                      "--config.file",
		"-config.file=hunter2":                       "--config.file",
		"--WEB_ENABLE_ADMIN_API":                     "--web.enable-admin-api",
		"--no-web.enable-lifecylce":                  "--no-web.enable-lifecycle",
		"--storage.retention.time=1d":                "--storage.tsdb.retention.time",
		"--storage.tsdb.retention=1d":                "--storage.tsdb.retention.time or --storage.tsdb.retention.size",
		"check config --objstore.config.file=a":      "--objstore.config-file",
		"delete-series --dryrun":                     "--dry-run",
		"delete-series --match[]=hunter2":            "--match",
		"digest --start-time=1d":                     "--start",
		"rules backfill --strat=1d":                  "--start",
		"backup list --form=a":                       "--from",
		"peers --ulr=a":                              "--url",
		"peers --wait":                               "--wait-for-agreement",
		"peers --banana":                             "",
		"peers -x":                                   "",
		"peers --url=http://me:a --ulr hunter2@host": "",
	} {
		_, stderr, code := runCLI(t, strings.Fields(args)...)
		require.Equal(t, cli.ExitUsage, code, args)
		_, suggestion, _ := strings.Cut(stderr, "; did you mean ")
		require.Equal(t, want, strings.TrimSuffix(suggestion, "?\n"), stderr)
		require.NotContains(t, stderr, "hunter2")
	}
}
