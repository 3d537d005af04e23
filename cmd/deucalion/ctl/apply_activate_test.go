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
	err := activateNode(t, node.URL, "echo \"$@\" >&2\nexit 1")
	require.ErrorContains(t, err, "cannot load them")
	require.ErrorContains(t, err, "systemctl reload deucalion")
}

func TestApplyExplainsNodeThatDoesNotRespond(t *testing.T) {
	for state, want := range map[string]string{
		"inactive": `its service is stopped.*"ssh -n node1 sudo systemctl enable --now deucalion"`,
		"failed":   "does not respond.*journalctl",
		"active":   "does not respond.*journalctl",
	} {
		err := activateNode(t, "http://"+downAddress(t), "echo service "+state)
		require.Error(t, err)
		require.Regexp(t, want, err.Error())
	}
}

// activateNode activates node1 at url, with a shell script in place of ssh.
func activateNode(t *testing.T, url, ssh string) error {
	t.Helper()
	dir := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(dir, "operator"), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "operator/http.yml"), []byte("follow_redirects: true\n"), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "ssh"), []byte("#!/bin/sh\n"+ssh+"\n"), 0o700))
	t.Setenv("PATH", dir)

	result := &provision.ApplyResult{Directory: &provision.Result{NodeURLs: map[string]string{"node1": url}}, Reached: []string{"node1"}}
	return Activation{ApplyResult: result, Dir: dir, Stdout: io.Discard}.Run(t.Context())
}
