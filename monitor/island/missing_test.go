// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/digest"
)

func openTestStore(t *testing.T) *store {
	t.Helper()
	s := newStore(filepath.Join(t.TempDir(), "island"))
	d, err := openDiskTier(s.samplesDir(), &s.meter, true, slog.New(slog.DiscardHandler))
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

// Two islands scraped the same target in the same slots, a few milliseconds apart. One of them
// missed some scrapes because it was restarted.
func TestMissing(t *testing.T) {
	const begin = int64(1_700_000_000_000)
	local, state := openTestStore(t), openTestStore(t)
	write(t, local, "both", begin+3, begin+15_000, begin+30_040, begin+45_000, begin+60_001)
	write(t, state, "both", begin, begin+15_000, begin+60_000)
	write(t, local, "one", begin+20)
	write(t, state, "one", begin)
	write(t, local, "own", begin, begin+15_000)
	write(t, state, "theirs", begin)
	dir := t.TempDir()
	wrote, err := local.writeMissing(t.Context(), state.db, filepath.Join(dir, ulid.Make().String()), begin-1, begin+time.Hour.Milliseconds(), digest.NewPacer(false), false)
	require.NoError(t, err)
	require.True(t, wrote)
	require.Equal(t, map[string][]int64{"both": {begin + 30_040, begin + 45_000}, "own": {begin, begin + 15_000}}, timestampsByMetric(t, dir))

	again := filepath.Join(t.TempDir(), "fill")
	wrote, err = local.writeMissing(t.Context(), local.db, again, begin-1, begin+time.Hour.Milliseconds(), digest.NewPacer(false), false)
	require.NoError(t, err)
	require.False(t, wrote)
	_, err = os.Stat(again)
	require.ErrorIs(t, err, os.ErrNotExist, "a repeated merge wrote a block")
}

// A scrape that is up to half an interval late fills the same slot as a punctual one.
func TestMissingWithLateScrapes(t *testing.T) {
	const begin = int64(1_700_000_000_000)
	local, state := openTestStore(t), openTestStore(t)
	write(t, local, "single", begin+60_000)
	write(t, state, "single", begin, begin+15_000, begin+30_000, begin+45_000, begin+66_000, begin+75_000)
	write(t, local, "late", begin+7_000, begin+15_000, begin+30_000, begin+45_000, begin+60_000)
	write(t, state, "late", begin, begin+66_000)
	write(t, local, "sparse", begin+300_000)
	write(t, state, "sparse", begin, begin+600_000)
	dir := t.TempDir()
	_, err := local.writeMissing(t.Context(), state.db, filepath.Join(dir, ulid.Make().String()), begin-1, begin+time.Hour.Milliseconds(), digest.NewPacer(false), false)
	require.NoError(t, err)
	require.Equal(t, map[string][]int64{
		"late": {begin + 15_000, begin + 30_000, begin + 45_000}, "sparse": {begin + 300_000},
	}, timestampsByMetric(t, dir))
}

// timestampsByMetric returns the timestamps of all samples in the blocks in dir.
func timestampsByMetric(t *testing.T, dir string) map[string][]int64 {
	t.Helper()
	require.NoError(t, os.Mkdir(filepath.Join(dir, "wal"), 0o755)) // OpenDBReadOnly requires it.
	db, err := tsdb.OpenDBReadOnly(dir, "", slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	q, err := db.Querier(0, 1<<60)
	require.NoError(t, err)
	defer q.Close()
	out := map[string][]int64{}
	set := q.Select(t.Context(), true, nil, labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+"))
	for set.Next() {
		for it := set.At().Iterator(nil); it.Next() != chunkenc.ValNone; {
			name := set.At().Labels().Get("__name__")
			out[name] = append(out[name], it.AtT())
		}
	}
	require.NoError(t, set.Err())
	return out
}
