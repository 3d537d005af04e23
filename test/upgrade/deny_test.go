// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestUndoUpgradeKeepsDenyRules adds rules through the nodes of both versions. Each rule must have the
// same effect on every node, during the upgrade, after it, and after a downgrade.
func TestUndoUpgradeKeepsDenyRules(t *testing.T) {
	previous, current := lastRelease(t), os.Getenv("DEUCALION_BIN")
	c := startRelease(t, previous)
	upgraded, old := c.Nodes[0], c.Nodes[1]
	deny := func(bin string, n *local.Server, target string) string {
		out, _ := exec.CommandContext(t.Context(), bin, "deny", "queries", target, "--url="+n.Addr).CombinedOutput()
		return string(out)
	}
	require.Contains(t, deny(previous, old, `--pattern=rate(before[5m])`), "in force")
	restartWith(t, upgraded, current)
	require.Contains(t, deny(current, old, `--pattern=during{job=~"a|b"}`), "in force")
	require.Contains(t, deny(current, old, `--query=unknown`), "a node that is already upgraded")
	require.Contains(t, deny(previous, upgraded, `--pattern=rate(pasted[5m])`), "--query")
	require.Contains(t, deny(current, upgraded, `--query=sum by (job) (\n  whole{job=~"a|b"}\n)`), "in force")
	require.Contains(t, deny(current, upgraded, `--pattern=(?:load[15])`), "in force")

	const refused, answered = true, false
	check := func() {
		t.Helper()
		for i, cl := range harness.Clients(t, c.Nodes) {
			for query, isRefused := range map[string]bool{
				`sum(rate(before[5m]))`:               refused,
				`max(during{job=~"a|b"})`:             refused,
				`other{job="b"}`:                      answered,
				`rate(pasted[5m])`:                    answered,
				`sum(whole{job=~"a|b"}) by (job)`:     refused,
				`sum by (job) (whole{job=~"a|b"}) +1`: answered,
				`load5`:                               refused,
				`x{a=~"(?:load[15])"}`:                answered,
			} {
				_, err := cl.Query(t.Context(), query, time.Now().UnixMilli())
				if isRefused {
					require.ErrorContains(t, err, "refused by deny rule", "%s on %s", query, c.Nodes[i].Name)
				} else {
					require.NoError(t, err, c.Nodes[i].Name)
				}
			}
		}
		harness.Same(t, c)
	}
	check()
	for _, n := range c.Nodes[1:] {
		restartWith(t, n, current)
	}
	check()
	for _, n := range c.Nodes {
		restartWith(t, n, previous)
	}
	check()
}
