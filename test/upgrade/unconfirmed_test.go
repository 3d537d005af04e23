// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestUpgradeWithEarlierLevelHeld upgrades a node of a 0.8.0 cluster that can still go back to 0.7.0.
// The node must not end that by itself, and must name the command that does.
func TestUpgradeWithEarlierLevelHeld(t *testing.T) {
	const held = 19
	c := harness.Prepare(t, local.ClusterOptions{Bin: lastRelease(t), Flags: []string{longRetention}})
	unpack(t, "testdata/v0.7", c.Nodes[0].Dir)
	harness.Start(t, c)
	awaitMembers(t, c)
	leader := harness.Leader(t, c)
	n := c.Nodes[slices.IndexFunc(c.Nodes, func(n *local.Server) bool { return n != leader })]
	require.NoError(t, n.Stop())
	n.SetBinary(os.Getenv("DEUCALION_BIN"))
	require.NoError(t, n.Start())
	cl := n.Client()
	defer cl.Close()
	harness.Await(t, time.Minute, "the node to say why it is not ready", func(ctx context.Context) error {
		resp, err := cl.Do(ctx, http.MethodGet, "/-/ready", nil, nil)
		if err == nil && !strings.Contains(string(resp.Body), "run deucalion confirm-upgrade") {
			err = fmt.Errorf("status %d: %s", resp.Status, resp.Body)
		}
		return err
	})
	require.EqualValues(t, held, harness.Metrics(t, leader).Sum("deucalion_cluster_format_level"))

	runCommand(t, "confirm-upgrade", "--url="+n.Addr+","+leader.Addr)
	harness.WaitReady(t, n)
	harness.AwaitLevel(t, entry.LevelPreviousRelease, c.Nodes...)
	harness.Same(t, c)
}
