// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// The limit applies to the whole process, so this test must not run in parallel with others.
func TestReplayHeadPreallocatesLittle(t *testing.T) {
	dir := t.TempDir()
	writeLogs(t, dir, 300)
	var before syscall.Rlimit
	require.NoError(t, syscall.Getrlimit(syscall.RLIMIT_FSIZE, &before))
	require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: 16 << 20, Max: before.Max}))
	defer func() { require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &before)) }()
	samples, corruption := replay(t, dir)
	require.NoError(t, corruption)
	require.EqualValues(t, 301, samples)
}
