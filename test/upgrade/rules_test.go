// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// An earlier release would stop evaluating stored groups whenever it leads, so a cluster accepts
// none until all of its nodes are upgraded.
func TestRulesAPIInRollingUpgrade(t *testing.T) {
	fromReleases(t, testRulesAPIInRollingUpgrade, release02)
}

func testRulesAPIInRollingUpgrade(t *testing.T, previous string) {
	c := startRelease(t, previous)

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
		harness.Upgrade(t, n, "--web.enable-rules-api")
		if old := c.Nodes[i+1:]; len(old) > 0 {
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
