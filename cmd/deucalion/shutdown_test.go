// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const waitsForBalancers = "Serving requests until the load balancers have noticed the shutdown"

func TestStoppingNodeServesUntilBalancersNotice(t *testing.T) {
	t.Parallel()
	argsFile := filepath.Join(t.TempDir(), "deucalion.args")
	require.NoError(t, os.WriteFile(argsFile, nil, 0o600))
	nodes, bases := launchThree(t, argsFile)
	leader := -1
	require.Eventually(t, func() bool {
		_, status, _ := get(bases[0] + "/api/v1/cluster")
		for i := range nodes {
			if strings.Contains(status, fmt.Sprintf(`"leader":"n%d"`, i)) {
				leader = i
			}
		}
		return leader >= 0
	}, time.Minute, 20*time.Millisecond)
	stopping, base := nodes[leader], bases[leader]

	// These checks announce a load balancer that needs 12 s for three failures.
	const interval = 4 * time.Second
	checks := time.NewTicker(interval)
	defer checks.Stop()
	check := func() (code int) {
		<-checks.C
		code, _, err := get(base + "/-/ready")
		require.NoError(t, err, "%s", stopping.log)
		return code
	}
	for range 3 {
		require.Equal(t, http.StatusOK, check())
	}
	require.NoError(t, stopping.cmd.Process.Signal(syscall.SIGTERM))
	for failure := range 3 {
		require.Equal(t, http.StatusServiceUnavailable, check())
		write(t, base, fmt.Sprint("written", failure), 1)
		for path, want := range map[string]string{
			fmt.Sprint("query?query=written", failure): `"value"`,
			"targets": `"activeTargets"`,
			"rules":   `"groups"`,
		} {
			code, body, err := get(base + "/api/v1/" + path)
			require.NoError(t, err)
			require.Equal(t, http.StatusOK, code, body)
			require.Contains(t, body, want)
		}
	}
	require.Zero(t, stopping.exitCode(t))
	require.Contains(t, stopping.log.String(), waitsForBalancers)

	// The other nodes have no quorum to leave their clients to.
	for i, p := range nodes {
		if i != leader {
			p.ready(t)
		}
	}
	for i, p := range nodes {
		if i != leader {
			require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM))
			require.Zero(t, p.exitCode(t))
			require.NotContains(t, p.log.String(), waitsForBalancers)
		}
	}
}
