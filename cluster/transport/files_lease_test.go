// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/blocks"
)

// Expire does not run here, so only the request can end a lease.
func TestUnusedLeaseEndsWithItsRelease(t *testing.T) {
	dir, released := t.TempDir(), 0
	require.NoError(t, os.WriteFile(filepath.Join(dir, "f"), []byte("ab"), 0o600))
	kind := FileKind{Keep: time.Hour, Open: func(string) (FileSet, error) {
		return FileSet{Dir: dir, Files: map[string]blocks.File{"f": {Size: 2}}, Release: func() error {
			released++
			return nil
		}}, nil
	}}
	s := NewFileServer(map[string]FileKind{"k": kind}, 0, prometheus.NewCounter(prometheus.CounterOpts{Name: "sent"}), slog.New(slog.DiscardHandler))
	defer s.Close()
	server := httptest.NewServer(s)
	defer server.Close()
	get := func(query string) {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL+"?kind=k&id=1&path=f&"+query, http.NoBody)
		require.NoError(t, err)
		response, err := server.Client().Do(r)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		require.Equal(t, http.StatusOK, response.StatusCode)
	}

	get("offset=2&" + releaseParam + "=true")
	require.False(t, s.InUse("k", "1"))
	require.Equal(t, 1, released)

	get("offset=1")
	get("offset=2&" + releaseParam + "=true")
	require.True(t, s.InUse("k", "1"), "another node may be between two files")
}
