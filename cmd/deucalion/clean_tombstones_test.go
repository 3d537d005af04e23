// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/client"
)

func TestCleanTombstonesCommand(t *testing.T) {
	base := launch(t, t.TempDir(), "--web.enable-admin-api").ready(t)
	stdout, stderr, code := runCLI(t, "clean-tombstones", "--url="+base)
	require.Equal(t, cli.ExitOK, code, stderr)
	require.Regexp(t, `^Cleaned the tombstones\.\n`, stdout)
	require.Empty(t, stderr)

	address, err := url.Parse(base)
	require.NoError(t, err)
	snapshot, err := client.PostForm[struct{ Name string }](t.Context(), client.Endpoint{URL: address}, "api/v1/admin/tsdb/snapshot", nil)
	require.NoError(t, err)
	_, stderr, code = runCLI(t, "clean-tombstones", "--url="+base)
	require.Equal(t, cli.ExitOK, code, "a snapshot that is kept on purpose must not fail a script")
	require.Regexp(t, "warning: user snapshots may still hold the deleted samples .*"+snapshot.Name, stderr)
}
