// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// initExtraFlag is the content of the recorded operator/extra.args.
const initExtraFlag = "--storage.tsdb.retention.time=1y"

// TestRecordedInit starts three nodes with the files that "deucalion init" of a release has written.
// TestInitUpdatesReleasedDirectory in cmd/deucalion runs the command on those files.
func TestRecordedInit(t *testing.T) { forEachRecording(t, "init", testRecordedInit) }

func testRecordedInit(t *testing.T, release string) {
	dir := t.TempDir()
	unpack(t, release, dir)
	var recordedAt time.Time
	require.NoError(t, json.Unmarshal([]byte(readFile(t, release+".json")), &recordedAt))
	roots := x509.NewCertPool()
	require.True(t, roots.AppendCertsFromPEM([]byte(readFile(t, dir, "operator/ca.pem"))))

	c := harness.Prepare(t, local.ClusterOptions{Flags: []string{"--config.file=" + os.DevNull}})
	for _, n := range c.Nodes {
		addRecordedFlags(t, n, filepath.Join(dir, n.Name))
		require.Contains(t, n.Flags(), initExtraFlag)
		require.NoError(t, n.Start())
	}
	for _, n := range c.Nodes {
		// The clock of the client stands still, so that the certificates never expire.
		config := &tls.Config{RootCAs: roots, ServerName: n.Name, Time: func() time.Time { return recordedAt }}
		cl := &http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
		for _, call := range []struct {
			user, passwordOf, path string
			status                 int
		}{
			// This call needs a quorum, so the nodes have accepted each other's cluster key.
			{"admin", "admin", "admin/config/history", http.StatusOK},
			{"grafana", "grafana", "query?query=up", http.StatusOK},
			{"grafana", "grafana", "admin/config/history", http.StatusForbidden},
			{"grafana", "admin", "query?query=up", http.StatusUnauthorized},
		} {
			password := strings.TrimSpace(readFile(t, dir, "operator", call.passwordOf+".password"))
			harness.Await(t, deadline, fmt.Sprintf("%+v on %s", call, n.Name), func(ctx context.Context) error {
				req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+n.Addr+"/api/v1/"+call.path, nil)
				require.NoError(t, err)
				req.SetBasicAuth(call.user, password)
				resp, err := cl.Do(req)
				if err != nil {
					return err
				}
				defer resp.Body.Close()
				if resp.StatusCode != call.status {
					return fmt.Errorf("%w: %s", errNotYet, resp.Status)
				}
				return nil
			})
		}
	}
}

// addRecordedFlags gives n the flags in its directory, except those that it has already, such as the
// addresses of its peers.
func addRecordedFlags(t *testing.T, n *local.Server, dir string) {
	t.Helper()
	n.RemoveFlag("--cluster.key-file")
	n.RemoveFlag("--web.enable-remote-write-receiver")
	own := n.Flags()
	for line := range strings.Lines(readFile(t, dir, "deucalion.args")) {
		flag := strings.ReplaceAll(strings.TrimSpace(line), "/etc/deucalion", dir)
		name, _, _ := strings.Cut(flag, "=")
		isSet := slices.ContainsFunc(own, func(other string) bool { return other == name || strings.HasPrefix(other, name+"=") })
		if strings.HasPrefix(flag, "--") && !isSet {
			n.AddFlags(flag)
		}
	}
}

func readFile(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	require.NoError(t, err)
	return string(text)
}
