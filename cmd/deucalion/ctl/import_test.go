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
	"strings"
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

// A node of the previous release imports blocks that evict its older samples.
func TestImportFailsAfterAnEviction(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if r.Method == http.MethodGet {
			_, _ = io.WriteString(w, `{"data":{"last_delete":0,"retention":{"cutoff":1000,"size_bytes":100000,"undo_window_ns":0}}}`)
			return
		}
		_, _ = io.WriteString(w, `{"data":{"blocks":[{"min_time":5000,"max_time":6000}],"expected_cutoff":2000}}`)
	}))
	defer node.Close()
	block := fakeBlocks(t, "a 5000 6000")[0]
	for waiver, fails := range map[string]bool{"--accept-gaps": true, "--accept-size-limit": false} {
		var out strings.Builder
		code := run(t.Context(), []string{"import", "--url=" + node.URL, waiver, block}, &out, &out)
		require.Equal(t, fails, code != 0, out.String())
		require.Contains(t, out.String(), "the size limit drops the cluster's earlier samples before 1970-01-01T00:00:02Z")
	}
}
