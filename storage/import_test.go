// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"testing"

	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/time/rate"

	"github.com/deucaliondb/deucalion/storage/blocks"
)

// prepared writes a block with n samples of series("a"), one minute apart, and prepares it in dir
// for import into x.
func (x *tester) prepared(dir string, from int64, n int, v float64) Prepared {
	x.t.Helper()
	src := x.t.TempDir()
	w, err := tsdb.NewBlockWriter(slog.New(slog.DiscardHandler), src, math.MaxInt64/4)
	require.NoError(x.t, err)
	app := w.AppenderV2(x.t.Context())
	for i := range n {
		_, err := app.Append(0, series("a"), 0, from+int64(i)*60_000, v, nil, nil, promstorage.AppendV2Options{})
		require.NoError(x.t, err)
	}
	require.NoError(x.t, app.Commit())
	id, err := w.Flush(x.t.Context())
	require.NoError(x.t, err)
	require.NoError(x.t, w.Close())
	p, err := x.PrepareImport(x.t.Context(), filepath.Join(src, id.String()), dir, math.MaxInt64, false)
	require.NoError(x.t, err)
	require.EqualValues(x.t, n, p.Samples)
	require.Equal(x.t, from, p.MinTime)
	require.Equal(x.t, from+int64(n-1)*60_000+1, p.MaxTime)
	return p
}

// importAll imports blocks and deduplicates them.
func (x *tester) importAll(dir string, from ...Prepared) ImportStats {
	x.t.Helper()
	done := x.beginImport(dir, from...)
	x.deduplicateAll()
	return <-done
}

// beginImport imports blocks without deduplicating them. The channel receives the result once that
// is done.
func (x *tester) beginImport(dir string, from ...Prepared) <-chan ImportStats {
	x.t.Helper()
	var files []blocks.Files
	for _, p := range from {
		files = append(files, p.Files)
	}
	done := make(chan ImportStats, 1)
	require.NoError(x.t, x.Import(dir, files, func(st ImportStats) { done <- st }))
	return done
}

func (x *tester) deduplicateAll() {
	x.t.Helper()
	for {
		worked, err := x.DeduplicateOne()
		require.NoError(x.t, err)
		if !worked {
			return
		}
	}
}

// Existing samples win over imported ones, regardless of the operations before and after the import
// and of when deduplication runs. Minutes 0 to 3 exist beforehand, and the import has minutes 0 to
// 9.
func TestExistingSamplesWinOverImport(t *testing.T) {
	const m = int64(60_000)
	for name, tc := range map[string]struct {
		before, after func(x *tester)
		duplicates    int64
		want          string
	}{
		"nothing": {duplicates: 4, want: "a: 0=0 1=1 2=2 3=3 4=-5 5=-5 6=-5 7=-5 8=-5 9=-5\n"},
		"freeze": {
			before:     (*tester).freeze,
			duplicates: 4,
			want:       "a: 0=0 1=1 2=2 3=3 4=-5 5=-5 6=-5 7=-5 8=-5 9=-5\n",
		},
		"flush": {
			before:     (*tester).freezeFlush,
			after:      (*tester).freezeFlush,
			duplicates: 4,
			want:       "a: 0=0 1=1 2=2 3=3 4=-5 5=-5 6=-5 7=-5 8=-5 9=-5\n",
		},
		"write before": {
			before:     func(x *tester) { x.add("a", base+7*m, 1) },
			duplicates: 5,
			want:       "a: 0=0 1=1 2=2 3=3 4=-5 5=-5 6=-5 7=1 8=-5 9=-5\n",
		},
		"delete before": {
			before:     func(x *tester) { x.delete("a", base+3*m, base+5*m) },
			duplicates: 3,
			want:       "a: 0=0 1=1 2=2 3=-5 4=-5 5=-5 6=-5 7=-5 8=-5 9=-5\n",
		},
		"delete after": {
			after:      func(x *tester) { x.delete("a", base+3*m, base+5*m) },
			duplicates: 4,
			want:       "a: 0=0 1=1 2=2 6=-5 7=-5 8=-5 9=-5\n",
		},
		"rewrite after": {
			after:      func(x *tester) { x.delete("a", base+3*m, base+5*m); x.add("a", base+4*m, 77) },
			duplicates: 4,
			want:       "a: 0=0 1=1 2=2 4=77 6=-5 7=-5 8=-5 9=-5\n",
		},
		"compaction after": {after: func(x *tester) {
			x.fill("z", base+9*partition, 1)
			x.freezeFlush()
			x.compactAll()
			x.delete("z", base, math.MaxInt64)
		}, duplicates: 4, want: "a: 0=0 1=1 2=2 3=3 4=-5 5=-5 6=-5 7=-5 8=-5 9=-5\n"},
		"clean after": {
			before:     (*tester).freezeFlush,
			after:      func(x *tester) { require.NoError(x.t, x.Clean(x.t.Context())) },
			duplicates: 4,
			want:       "a: 0=0 1=1 2=2 3=3 4=-5 5=-5 6=-5 7=-5 8=-5 9=-5\n",
		},
		"reset before": {
			before: func(x *tester) { require.NoError(x.t, x.reset("", nil, NoTime)) },
			want:   "a: 0=-5 1=-5 2=-5 3=-5 4=-5 5=-5 6=-5 7=-5 8=-5 9=-5\n",
		},
	} {
		for _, preload := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " preloaded: ", preload), func(t *testing.T) {
				x := openManual(t)
				x.fill("a", base, 4)
				dir := filepath.Dir(x.opts.Dir)
				p := x.prepared(dir, base, 10, -5)
				if preload {
					require.NoError(t, x.PreloadImport(t.Context(), dir, []blocks.Files{p.Files}))
				}
				if tc.before != nil {
					tc.before(x)
				}
				done := x.beginImport(dir, p)
				if tc.after != nil {
					tc.after(x)
				}
				lookedUp := func() (out string) {
					for i := range int64(10) {
						if got, found, err := x.Lookup(nil, series("a"), base+i*m); found || err != nil {
							require.NoError(t, err)
							out += fmt.Sprint(" ", i, "=", got.V)
						}
					}
					return "a:" + out + "\n"
				}
				require.Equal(t, tc.want, x.all(), "before deduplication")
				require.Equal(t, tc.want, lookedUp())
				snap := x.Snapshot()
				defer snap.Release()
				x.deduplicateAll()
				require.Equal(t, ImportStats{Added: 10 - tc.duplicates, Refused: tc.duplicates}, <-done)
				require.Equal(t, tc.want, x.all())
				require.Equal(t, tc.want, lookedUp())
				require.NoError(t, x.scrub(rate.NewLimiter(rate.Inf, blocks.ReadSize)))
				for _, clean := range []bool{false, true} {
					dst := t.TempDir()
					persist := snap.Persist
					if clean {
						persist = snap.PersistClean
					}
					made, err := persist(t.Context(), dst)
					require.NoError(t, err)
					y := openManual(t)
					require.NoError(t, y.reset(dst, made, NoTime))
					require.Equal(t, tc.want, y.all(), "in a snapshot")
				}
			})
		}
	}
}

// Deletes may arrive while imported blocks are preloaded or deduplicated. This test relies on the
// race detector.
func TestDeleteRacesImport(t *testing.T) {
	x := openManual(t)
	x.fill("a", base, 10)
	x.freezeFlush()
	dir := filepath.Dir(x.opts.Dir)
	p := x.prepared(dir, base, 10, -5)
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		for range 50 {
			assert.NoError(t, x.PreloadImport(t.Context(), dir, []blocks.Files{p.Files}))
		}
	}()
	for range 100 {
		x.delete("a", base+1, base+1) // Between two samples, so nothing is deleted.
	}
	<-finished
	done := x.beginImport(dir, p)
	finished = make(chan struct{})
	go func() {
		defer close(finished)
		_, err := x.DeduplicateOne()
		assert.NoError(t, err)
	}()
	for len(done) == 0 {
		x.delete("a", base+1, base+1)
	}
	<-finished
	require.Equal(t, ImportStats{Refused: 10}, <-done)
}

// Importing the same timestamps twice adds only one block.
func TestImportTwice(t *testing.T) {
	x := openManual(t)
	dir := filepath.Dir(x.opts.Dir)
	a, b := x.prepared(dir, base, 10, 1), x.prepared(dir, base, 10, 2)
	require.Equal(t, ImportStats{Added: 10, Refused: 10}, x.importAll(dir, a, b), "the first of two blocks must win")
	require.Len(t, x.BlockMetas(), 1)
	got, _, err := x.Lookup(nil, series("a"), base)
	require.NoError(t, err)
	require.Equal(t, 1.0, got.V)
	require.NoError(t, os.RemoveAll(filepath.Join(dir, a.ULID.String())))
	_, found, err := x.Lookup(nil, series("a"), base+60_000)
	require.NoError(t, err)
	require.True(t, found, "hard links must keep the files alive")
}

// Blocks preloaded for an import that never arrives are closed by Reset or Close.
func TestUnusedPreloadIsReleased(t *testing.T) {
	x := openManual(t)
	dir := filepath.Dir(x.opts.Dir)
	p := x.prepared(dir, base, 10, 1)
	for range 3 {
		require.NoError(t, x.PreloadImport(t.Context(), dir, []blocks.Files{p.Files}))
		require.Len(t, x.preloaded, 1)
	}
	require.NoError(t, x.reset("", nil, NoTime))
	require.Empty(t, x.preloaded)
	x.noLeftovers()
	require.NoError(t, x.PreloadImport(t.Context(), dir, []blocks.Files{p.Files}))
}
