// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strconv"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/internal/memory"
)

// logWithSeries returns a data directory whose write-ahead log has n series.
func logWithSeries(t *testing.T, n int) string {
	t.Helper()
	dir := t.TempDir()
	inPrometheus(t, dir, func(db *tsdb.DB) {
		a := db.Appender(t.Context())
		for i := range n {
			_, err := a.Append(0, labels.FromStrings("__name__", "m", "i", strconv.Itoa(i)), 1000, 1)
			require.NoError(t, err)
		}
		require.NoError(t, a.Commit())
	})
	runtime.GC() // The guard sees the heap as of the last collection.
	limit := memory.Limit()
	t.Cleanup(func() { debug.SetMemoryLimit(limit) })
	return dir
}

func replayEarly(t *testing.T, dir string) *Head {
	t.Helper()
	return ReplayEarly(t.Context(), dir, slog.New(slog.DiscardHandler))
}

func TestOnlyALargeLogIsReplayedEarly(t *testing.T) {
	dir := logWithSeries(t, 1000)
	require.True(t, isLargeLog(t.Context(), dir, 4<<20))
	require.False(t, isLargeLog(t.Context(), dir, 16<<20))
	debug.SetMemoryLimit(4 << 30)
	require.Nil(t, replayEarly(t, dir))
	_, err := replayGuarded(t.Context(), dir, false)
	require.NoError(t, err)
	require.NoFileExists(t, filepath.Join(dir, replayFile))
}

func TestReplayReportsLackOfMemory(t *testing.T) {
	dir := logWithSeries(t, 1000)
	mg := &Migrator{opts: Options{Dir: dir}}
	debug.SetMemoryLimit(64 << 10)
	_, err := replayGuarded(t.Context(), dir, false)
	require.ErrorIs(t, err, errNoMemory)
	require.ErrorIs(t, err, imports.ErrRejected)
	require.Contains(t, mg.memoryRemedy(), "before it loads its own data")

	require.Nil(t, replayEarly(t, dir))
	_, err = replayGuarded(t.Context(), dir, false)
	require.ErrorContains(t, err, "exceed the memory limit")
	require.Contains(t, mg.memoryRemedy(), "as much memory as Prometheus had")
	require.NoDirExists(t, filepath.Join(dir, WorkDirName))

	debug.SetMemoryLimit(4 << 30)
	require.Len(t, replayEarly(t, dir).Blocks, 1)
}

func TestReplayEndsAfterRepeatedCrashes(t *testing.T) {
	dir := logWithSeries(t, 10)
	debug.SetMemoryLimit(4 << 30)
	require.NoError(t, replayRecord{Limit: 4 << 30, Crashes: 1}.save(dir))
	require.NotNil(t, replayEarly(t, dir), "after a crash, the replay must get all memory")

	require.NoError(t, replayRecord{Limit: 4 << 30, Crashes: maxReplayCrashes}.save(dir))
	require.Nil(t, replayEarly(t, dir))
	_, err := replayGuarded(t.Context(), dir, false)
	require.ErrorIs(t, err, errNoMemory)

	require.NoError(t, os.Remove(filepath.Join(dir, replayFile)))
	_, err = replayGuarded(t.Context(), dir, false)
	require.NoError(t, err)
}
