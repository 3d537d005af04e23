// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/durable"
)

func TestImportThatDoesNotFitIsNotRetried(t *testing.T) {
	var requests atomic.Int64
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		_, _ = io.Copy(io.Discard, r.Body)
		http.Error(w, "node n3: "+durable.ErrDiskFull.Error(), http.StatusServiceUnavailable)
	}))
	defer node.Close()
	to, err := url.Parse(node.URL)
	require.NoError(t, err)
	set := importSet{dirs: []string{t.TempDir(), t.TempDir()}}
	for _, dir := range set.dirs {
		require.NoError(t, os.WriteFile(filepath.Join(dir, "index"), make([]byte, 100), 0o600))
	}
	_, err = set.send(t.Context(), client.Endpoint{URL: to}, imports.DedupAuto, io.Discard)
	require.ErrorContains(t, err, "the import of 200 bytes does not fit")
	require.ErrorContains(t, err, "node n3")
	require.EqualValues(t, 1, requests.Load())
}
