// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/filetest"
)

// Persisting the index of an import is retried until the disk has free space.
func TestImportIndexIsNotedLater(t *testing.T) {
	dir := t.TempDir()
	filetest.Mount(t, dir, "size=1m")
	m := &Importer{store: newStore(dir, slog.New(slog.DiscardHandler))}
	const id = "0123456789abcdef"
	require.NoError(t, os.MkdirAll(m.path(id), 0o755))
	full := filepath.Join(dir, "full")
	filetest.Fill(t, full)
	done := make(chan struct{})
	go func() {
		defer close(done)
		m.persistIndex(t.Context(), id, 7)
	}()
	select {
	case <-done:
		t.Fatal("persistIndex returned although the disk is full")
	case <-time.After(2 * retryMin):
	}
	require.NoError(t, os.Remove(full))
	<-done
	index, ok := m.logIndex(id)
	require.True(t, ok)
	require.EqualValues(t, 7, index)
}
