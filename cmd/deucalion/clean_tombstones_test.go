// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

func TestCleanTombstonesCommand(t *testing.T) {
	base := launch(t, t.TempDir(), "--web.enable-admin-api").ready(t)
	stdout, stderr, code := runCLI(t, "clean-tombstones", "--url="+base)
	require.Equal(t, cli.ExitOK, code, stderr)
	require.Equal(t, "Cleaned the tombstones.\n", stdout)
}
