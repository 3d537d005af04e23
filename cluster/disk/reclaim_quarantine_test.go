// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package disk

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRepairIsCompleteOnlyWithAReplacement(t *testing.T) {
	require.True(t, Repair{CaughtUp: true, IntactSnapshot: 5, CorruptSnapshot: 5}.Complete())
	require.False(t, Repair{CaughtUp: true, IntactSnapshot: 4, CorruptSnapshot: 5}.Complete())
	require.False(t, Repair{CaughtUp: true, Recovering: true}.Complete())
	require.False(t, Repair{}.Complete())
}

func TestQuarantineExpiresAcrossRestarts(t *testing.T) {
	dir := t.TempDir()
	restartAt := func(hour int64, paths ...string) {
		q := Quarantine{Dir: dir, Logger: slog.New(slog.DiscardHandler)}
		require.NoError(t, q.Expire(paths, time.Unix(hour*3600, 0), 72*time.Hour))
	}
	a, b := filepath.Join(dir, "a"), filepath.Join(dir, "b")
	require.NoError(t, os.Mkdir(a, 0o755))
	require.NoError(t, os.Mkdir(b, 0o755))
	restartAt(100, "a")
	restartAt(171, "a", "b")
	require.DirExists(t, a)
	restartAt(172, "a", "b")
	require.NoDirExists(t, a)
	require.DirExists(t, b)

	require.NoError(t, os.WriteFile(filepath.Join(dir, repairsFile), []byte("corrupt"), 0o644))
	restartAt(300, "b")
	require.DirExists(t, b)
	restartAt(372, "b")
	require.NoDirExists(t, b)
}
