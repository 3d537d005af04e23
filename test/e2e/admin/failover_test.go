// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package admin_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

func TestCommandsFailOver(t *testing.T) {
	t.Parallel()
	c := harness.Prepare(t, local.ClusterOptions{Nodes: 3, Flags: []string{"--web.enable-rules-api"}})
	harness.Start(t, c)
	var addresses []string
	for _, n := range c.Nodes {
		addresses = append(addresses, n.Addr)
	}
	command := func(ctx context.Context, args ...string) *exec.Cmd {
		cmd := exec.CommandContext(ctx, os.Getenv("DEUCALION_BIN"), args...)
		cmd.Env = append(os.Environ(), "DEUCALION_CLI_URL="+strings.Join(addresses, ","))
		return cmd
	}
	// run repeats a command because the cluster may be electing a leader.
	run := func(want string, args ...string) (stdout []byte) {
		harness.Await(t, 90*time.Second, want, func(ctx context.Context) (err error) {
			var stderr strings.Builder
			cmd := command(ctx, args...)
			cmd.Stderr = &stderr
			stdout, err = cmd.Output()
			if out := string(stdout) + stderr.String(); err != nil || !strings.Contains(out, want) {
				return fmt.Errorf("%v: %s", err, out)
			}
			return nil
		})
		return stdout
	}

	require.NoError(t, c.Nodes[0].Pause())
	run("alerts_test.yml, which is a promtool test file", "rules", "sync", "../../../deploy/prometheus")
	require.NoError(t, c.Nodes[0].Kill())
	saved := t.TempDir()
	run("instead of http://"+addresses[0], "rules", "get", "--dir="+saved)
	require.NoError(t, os.WriteFile(filepath.Join(saved, "alerts.yml"), run("groups:", "rules", "get", "alerts"), 0o644))
	run("0 new, 0 changed, 0 deleted", "rules", "diff", saved)

	require.NoError(t, c.Nodes[1].Kill())
	run("unreachable", "peers")
	require.NoError(t, c.Nodes[2].Kill())
	out, err := command(t.Context(), "peers").CombinedOutput()
	require.Error(t, err)
	for _, address := range addresses {
		require.Contains(t, string(out), address)
	}
}
