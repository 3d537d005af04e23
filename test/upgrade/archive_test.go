// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/upgrade"
)

func unpack(t *testing.T, release, dir string) {
	t.Helper()
	require.NoError(t, upgrade.Unpack(release, dir))
}

func releases(t *testing.T) []string {
	t.Helper()
	out, err := upgrade.Releases("testdata")
	require.NoError(t, err)
	require.NotEmpty(t, out)
	return out
}

func recorded(t *testing.T, release string) upgrade.Results {
	t.Helper()
	a, err := upgrade.Recorded(release)
	require.NoError(t, err)
	require.NotEmpty(t, a.Data)
	return a
}
