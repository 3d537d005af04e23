// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

// serveStatus starts a node that responds to every request with data. It returns the node's URL, and
// the number of requests that may have changed something.
func serveStatus(t *testing.T, data string) (string, *atomic.Int64) {
	var changes atomic.Int64
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			changes.Add(1)
		}
		if !strings.HasPrefix(r.URL.Path, "/p/") {
			w.WriteHeader(http.StatusNotFound)
		}
		fmt.Fprintf(w, `{"status":"success","data":%s}`, data)
	}))
	t.Cleanup(s.Close)
	return s.URL + "/p", &changes
}

func TestCommandsRefuseAnOldCluster(t *testing.T) {
	node, changes := serveStatus(t, `{"cluster_id":"c","leader":"n1","level":19,"nodes":[{"id":"n1","level":21},{"id":"n2","level":19}]}`)
	for _, args := range [][]string{
		{"restart"},
		{"peers"},
		{"peers", "--wait-for-agreement"},
		{"cardinality"},
		{"confirm-upgrade"},
		{"delete-series", "--match=a", "--yes"},
		{"remove-peer", "--id=n2"},
		{"backup", "--to=" + t.TempDir()},
	} {
		for _, urls := range []string{node, downAddress(t) + "," + node} {
			_, stderr, code := runCLI(t, append(args, "--url="+urls)...)
			require.Equal(t, cli.ExitFailed, code, args)
			require.Equal(t, 1, strings.Count(stderr, "needs a full stop"), "%s: %s", args, stderr)
			require.Zero(t, changes.Load(), args)
		}
	}
}

func TestCommandsAcceptSupportedClusters(t *testing.T) {
	for name, status := range map[string]string{
		"held level of 0.8.0": `{"level":16,"nodes":[{"level":20},{"level":21}]}`,
		"old node is down":    `{"level":19,"nodes":[{"level":20},{"role":"unreachable","level":19}]}`,
		"old node is refused": `{"level":20,"nodes":[{"level":21},{"level":19}]}`,
	} {
		node, changes := serveStatus(t, status)
		_, stderr, code := runCLI(t, "confirm-upgrade", "--url="+node)
		require.Equal(t, cli.ExitOK, code, "%s: %s", name, stderr)
		require.EqualValues(t, 1, changes.Load(), name)
	}
}
