// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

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

// An earlier release would stop evaluating stored groups whenever it leads, so a cluster accepts
// none until all of its nodes are upgraded.
func TestRulesAPIInRollingUpgrade(t *testing.T) {
	previous := os.Getenv("DEUCALION_PREVIOUS_BIN")
	if previous == "" {
		t.Skip(`needs the binary of an earlier release; run "make upgrade"`)
	}
	const flag = "--web.enable-rules-api"
	link := filepath.Join(t.TempDir(), "deucalion")
	require.NoError(t, os.Symlink(previous, link))
	c := harness.Prepare(t, local.ClusterOptions{Bin: link})
	harness.Start(t, c)
	require.NoError(t, os.Remove(link))
	require.NoError(t, os.WriteFile(link, []byte("#!/bin/sh\nexec \"$DEUCALION_BIN\" \"$@\" "+flag+"\n"), 0o700))

	// awaitPost waits for a response with the given status that matches all texts.
	cl := harness.Clients(t, c.Nodes)[0]
	awaitPost := func(status int, texts ...string) {
		harness.Await(t, deadline, fmt.Sprint("status ", status), func(ctx context.Context) error {
			resp, err := cl.Do(ctx, "POST", "/config/v1/rules/ns", nil, []byte("{name: g, interval: 1s, rules: [{record: stored, expr: vector(1)}]}"))
			if err != nil {
				return err
			}
			require.True(t, resp.Status == status || resp.Status == 503, "status %d: %s", resp.Status, resp.Body)
			for _, text := range texts {
				if resp.Status != status || !strings.Contains(string(resp.Body), text) {
					return fmt.Errorf("status %d: %s", resp.Status, resp.Body)
				}
			}
			return nil
		})
	}
	for i, n := range c.Nodes {
		require.NoError(t, n.Stop())
		start(t, n)
		if old := c.Nodes[i+1:]; len(old) > 0 && !harness.HasFlag(t, previous, flag) {
			texts := []string{"cannot store rule groups until all nodes are upgraded", "must be upgraded"}
			for _, o := range old {
				texts = append(texts, "node "+o.Name+" (version")
			}
			awaitPost(503, texts...)
		}
	}
	awaitPost(202, "success")
	harness.Await(t, deadline, "the evaluation", func(ctx context.Context) error {
		result, err := cl.Query(ctx, "stored", time.Now().UnixMilli())
		if err == nil && len(result.Series) == 0 {
			return errNotYet
		}
		return err
	})

	// The earlier release still opens a backup that has rule groups.
	backups := t.TempDir()
	require.Contains(t, runCommand(t, "backup", "--to="+backups, "--url="+c.Nodes[0].Addr), "1 rule group\n")
	out, err := exec.CommandContext(t.Context(), previous, "backup", "verify", "--from="+backups).CombinedOutput()
	require.NoError(t, err, "%s", out)
}
