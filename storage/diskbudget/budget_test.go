// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package diskbudget

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// newBudget returns the budget of a disk of 1,600 bytes, of which flushes and the log need 50 each.
func newBudget(t *testing.T, minFree int64) (b *Budget, fill func(size int), log *bytes.Buffer) {
	dir, log := t.TempDir(), &bytes.Buffer{}
	b = New(dir, func() int64 { return 50 }, slog.New(slog.NewTextHandler(log, nil)), nil)
	b.Configure(Config{MinFree: minFree, LogBytes: 50, DiskSpace: func(string) (int64, int64, error) {
		return 1600 - durable.Size(dir), 1600, nil
	}})
	return b, func(size int) { require.NoError(t, os.WriteFile(filepath.Join(dir, "f"), make([]byte, size), 0o600)) }, log
}

func TestReservationsShareTheDisk(t *testing.T) {
	b, fill, log := newBudget(t, 500)
	r, err := b.Reserve(Compaction, 700)
	require.NoError(t, err)
	r.Track(b.dir)
	for range 2 {
		_, err = b.Reserve(Import, 301)
		require.ErrorIs(t, err, durable.ErrDiskFull)
	}
	require.Equal(t, 2.0, testutil.ToFloat64(b.shortages.postponed.WithLabelValues("import")))
	require.Equal(t, 1, strings.Count(log.String(), "Postponed"))

	fill(400)
	require.EqualValues(t, 300, b.Available(), "written bytes count once")
	r.Release()
	r.Release()
	require.EqualValues(t, 600, b.Available())
	require.Zero(t, b.Reserved())
}

func TestWritesComeFirstWithoutMinFree(t *testing.T) {
	b, _, _ := newBudget(t, 0)
	require.EqualValues(t, 1500, b.Available())
	b.Pause()
	require.Zero(t, b.Available())
	_, err := b.ReserveToFree(Cleanup, 1)
	require.ErrorIs(t, err, durable.ErrDiskFull)
}

func TestSmallImportFitsBesideTheLog(t *testing.T) {
	b, fill, _ := newBudget(t, 500)
	fill(1010)
	_, err := b.Reserve(Import, 21)
	require.ErrorIs(t, err, durable.ErrDiskFull)
	_, err = b.Reserve(Import, 20)
	require.NoError(t, err)
}

func TestReserveToFree(t *testing.T) {
	b, fill, _ := newBudget(t, 500)
	// Above MinFree, below it, and below half of it.
	for used, limits := range map[int]struct{ toFree, toCatchUp int64 }{1000: {50, 100}, 1200: {250, 150}, 1400: {100, 0}} {
		limit := limits.toFree
		fill(used)
		require.Zero(t, b.Available())
		_, err := b.ReserveToFree(Cleanup, limit+1)
		require.ErrorIs(t, err, durable.ErrDiskFull)
		r, err := b.ReserveToFree(Cleanup, limit)
		require.NoError(t, err)
		r.Release()

		_, err = b.ReserveToCatchUp(CatchUp, limits.toCatchUp+1)
		require.ErrorIs(t, err, durable.ErrDiskFull)
		if limits.toCatchUp > 0 {
			r, err = b.ReserveToCatchUp(CatchUp, limits.toCatchUp)
			require.NoError(t, err)
			r.Release()
		}
		r, err = b.ReserveToShrink(CatchUp, limit+50)
		require.NoError(t, err, "a catch-up may use the space for flushes")
		r.Release()
	}
}

// Disks of the same size fill up together, and the one with a few bytes more gets the leadership.
func TestUploadEndsShortageOfOtherNodes(t *testing.T) {
	b, fill, _ := newBudget(t, 500)
	fill(1099)
	stopped, c := false, *b.config.Load()
	c.WritesStopped = func() bool { return stopped }
	b.Configure(c)
	_, err := b.ReserveToFree(Bucket, 100)
	require.ErrorIs(t, err, durable.ErrDiskFull, "an upload must not stop the writes")

	stopped = true
	_, err = b.Reserve(Compaction, 100)
	require.ErrorIs(t, err, durable.ErrDiskFull)
	_, err = b.ReserveToFree(Bucket, 100)
	require.NoError(t, err)
}

func TestReserveWhileStopsTheWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, fill, _ := newBudget(t, 500)
		require.NoError(t, b.ReserveWhile(t.Context(), Snapshot, func(context.Context) error { return nil }))
		err := b.ReserveWhile(t.Context(), Snapshot, func(ctx context.Context) error {
			fill(1000)
			<-ctx.Done()
			return ctx.Err()
		})
		require.ErrorIs(t, err, durable.ErrDiskFull)
		require.Zero(t, b.Reserved())
	})
}
