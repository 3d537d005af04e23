// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

func openTestStore(t *testing.T) *store {
	t.Helper()
	s := newStore(filepath.Join(t.TempDir(), "island"))
	d, err := openDiskTier(s, true, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	s.db.disk.Store(d)
	t.Cleanup(func() { _ = s.close() })
	return s
}

func write(t *testing.T, s *store, name string, times ...int64) {
	t.Helper()
	app := s.db.disk.Load().Appender(t.Context())
	for _, at := range times {
		_, err := app.Append(0, labels.FromStrings("__name__", name), at, float64(at))
		require.NoError(t, err)
	}
	require.NoError(t, app.Commit())
}

// A merged window frees its disk space, but the newest block must stay.
func TestMergedBlocksAreDeleted(t *testing.T) {
	s := openTestStore(t)
	d, step := s.db.disk.Load(), window.Milliseconds()
	d.DisableCompactions()
	for n := range int64(6) {
		write(t, s, "x", n*step, n*step+time.Hour.Milliseconds())
	}
	require.NoError(t, d.Compact(t.Context()))
	require.Len(t, d.Blocks(), 4)
	require.Equal(t, d.Blocks()[1].Dir(), s.db.blockOf(step, 2*step-1))
	require.Empty(t, s.db.blockOf(3*step, 6*step-1), "the head has samples of this range too")

	obsolete := obsoleteBlocks(d.Blocks(), step)
	require.Len(t, obsolete, 2)
	require.Contains(t, obsolete, d.Blocks()[2].Meta().ULID)
	require.Contains(t, obsolete, d.Blocks()[1].Meta().ULID)
}
