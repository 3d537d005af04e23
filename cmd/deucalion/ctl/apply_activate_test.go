// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/provision"
)

func TestApplyReloadsNodeWithoutLifecycleAPI(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/-/reload" {
			http.Error(w, "Lifecycle API is not enabled.", http.StatusForbidden)
			return
		}
		fmt.Fprint(w, `{"status":"success","data":{}}`)
	}))
	defer node.Close()
	dir := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(dir, "operator"), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "operator/http.yml"), []byte("follow_redirects: true\n"), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "ssh"), []byte("#!/bin/sh\necho \"$@\" >&2\nexit 1\n"), 0o700))
	t.Setenv("PATH", dir)

	result := &provision.ApplyResult{Directory: &provision.Result{NodeURLs: map[string]string{"node1": node.URL}}, Reached: []string{"node1"}}
	err := Activation{ApplyResult: result, Dir: dir, Timeout: time.Minute, Stdout: io.Discard}.Run(t.Context())
	require.ErrorContains(t, err, "cannot load them")
	require.ErrorContains(t, err, "systemctl reload deucalion")
}
