// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package clients_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

func callOldClient(t *testing.T, bin string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, bin, args...).CombinedOutput()
	require.NoError(t, err, "%s", out)
	return string(out)
}

// TestOldStubs calls the gRPC admin API through the stubs that were released with Prometheus 2.5. A
// successful call must have taken effect on all nodes by the time it returns.
func TestOldStubs(t *testing.T) {
	bin := harness.Build(t, framework.OldClient)
	onSoloAndFollower(t, func(t *testing.T, n *local.Server, others []*local.Server) {
		at := write(t, n, "m", 3)
		out := callOldClient(t, bin, n.Addr, "m", "1|2")
		match := regexp.MustCompile(`^snapshot (\d{8}T\d{6}Z-[0-9a-f]{16})\ndelete OK\ndelete InvalidArgument\nclean OK\n$`).FindStringSubmatch(out)
		require.NotNil(t, match, out)
		for _, s := range append(others, n) {
			c := s.Client().At(client.Local)
			got, err := c.Query(t.Context(), "count(m)", at.UnixMilli())
			c.Close()
			require.NoError(t, err, s.Name)
			require.Equal(t, "1", got.Series[0].Points[0].Value, s.Name)
			entries, err := os.ReadDir(filepath.Join(s.Dir, "snapshots", match[1]))
			require.NoError(t, err, s.Name)
			require.NotEmpty(t, entries, s.Name)
		}
		if len(others) == 0 {
			return
		}
		for _, s := range others {
			require.NoError(t, s.Kill())
		}
		require.Equal(t, "snapshot Unavailable\ndelete Unavailable\ndelete InvalidArgument\nclean Unavailable\n", callOldClient(t, bin, n.Addr, "m", "0"))
		for _, s := range others {
			require.NoError(t, s.Start())
		}
		for _, s := range append(others, n) {
			harness.WaitReady(t, s)
		}
	})
}
