// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"log/slog"
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

func TestCacheStaysWithinTheDiskBudget(t *testing.T) {
	const count, diskBytes = 2, 8 << 20
	f, known, local := fill(t, count)
	q, err := local.Querier(0, count*span)
	require.NoError(t, err)
	want, err := dump(q, rand.New(rand.NewPCG(1, 2)))
	require.NoError(t, err)
	logger := slog.New(slog.DiscardHandler)
	open := func(t *testing.T, cacheBytes int64, total *int64) *Store {
		dir := t.TempDir()
		disk := diskbudget.New(dir, func() int64 { return 0 }, logger, nil)
		disk.Configure(diskbudget.Config{DiskSpace: func(string) (int64, int64, error) { return *total - durable.Size(dir), *total, nil }})
		room := func(int64) bool { return disk.AvailableToCache() > 0 }
		s, err := Open(Options{Bucket: f, Dir: dir, Bytes: cacheBytes, Disk: disk, Room: room, Logger: logger})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, s.Close()) })
		return s
	}
	query := func(t *testing.T, s *Store) {
		got, err := dump(s.Querier(known, 0, count*span, true), rand.New(rand.NewPCG(1, 2)))
		require.NoError(t, err)
		require.Equal(t, want, got)
		synctest.Wait() // Pages are stored in the background.
	}
	synctest.Test(t, func(t *testing.T) {
		total := int64(diskBytes)
		s := open(t, 1, &total)
		query(t, s)
		require.Zero(t, durable.Size(s.headers()), "headers beyond their share must not outlast the query")

		s = open(t, 1<<30, &total)
		query(t, s)
		require.GreaterOrEqual(t, s.Disk.Available(), total)
		_, err := s.Disk.Reserve(diskbudget.Import, 2*diskBytes)
		require.ErrorIs(t, err, durable.ErrDiskFull)
		s.Disk.ClearCacheIfShort()
		require.Positive(t, s.headerBytes.Load(), "the cache must stay unless clearing it helps")

		all, err := s.Disk.Reserve(diskbudget.Import, diskBytes)
		require.NoError(t, err)
		query(t, s)
		require.Zero(t, durable.Size(s.Dir), "a query must work without disk space")
		require.Zero(t, s.usedBytes())
		for _, b := range s.blocks {
			require.Nil(t, b.opened, "headers in memory must not outlast the query")
		}
		all.Release()

		query(t, s)
		total = durable.Size(s.Dir) - 1 // Another program fills the disk.
		s.Disk.ClearCacheIfShort()
		require.Zero(t, durable.Size(s.Dir))
	})
}
