// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package durable

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Package test/robustness/syncorder tests the syncs themselves.

func TestFailedSyncRemovesFile(t *testing.T) {
	dir := t.TempDir()
	f, err := Create(filepath.Join(dir, "partial"))
	require.NoError(t, err)
	require.NoError(t, f.File.Close()) // Makes the sync fail.
	require.Error(t, f.CloseAs(filepath.Join(dir, "complete")))
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Empty(t, entries)
}

func TestOnlyAFailedReadCountsAsCorruption(t *testing.T) {
	failure := func(op string, errno syscall.Errno) error {
		return MarkMissing(fmt.Errorf("checksum of index: %w", &os.PathError{Op: op, Path: "index", Err: errno}))
	}
	require.ErrorIs(t, failure("read", syscall.EIO), ErrCorrupt)
	require.NotErrorIs(t, failure("open", syscall.EMFILE), ErrCorrupt)
	require.NotErrorIs(t, failure("read", syscall.ETIMEDOUT), ErrCorrupt)
	require.NotErrorIs(t, failure("sync", syscall.EIO), ErrCorrupt)
}

func TestCreateSecretHasOneWinner(t *testing.T) {
	dir := t.TempDir()
	name, winners := filepath.Join(dir, "key"), make(chan string, 8)
	var wg sync.WaitGroup
	for i := range cap(winners) {
		wg.Go(func() {
			if err := CreateSecret(name, fmt.Append(nil, i)); err != nil {
				assert.ErrorIs(t, err, os.ErrExist)
				return
			}
			winners <- fmt.Sprint(i)
		})
	}
	wg.Wait()
	require.Len(t, winners, 1)
	key, err := os.ReadFile(name)
	require.NoError(t, err)
	require.Equal(t, <-winners, string(key))
	info, err := os.Stat(name)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o600), info.Mode())
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Len(t, entries, 1)
}
