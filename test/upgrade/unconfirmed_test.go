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
	"github.com/deucaliondb/deucalion/test/framework"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestUpgradeWithEarlierLevelHeld upgrades a node of a cluster that the last release still holds at
// the level of the one before. The node must not end that by itself, and must name the command that does.
func TestUpgradeWithEarlierLevelHeld(t *testing.T) {
	earlier := framework.Releases[len(framework.Releases)-2]
	c := harness.Prepare(t, local.ClusterOptions{Bin: lastRelease(t), Flags: []string{longRetention}})
	unpack(t, "testdata/"+recordings[earlier], c.Nodes[0].Dir)
	harness.Start(t, c)
	awaitMembers(t, c)
	leader := harness.Leader(t, c)
	held := levelOf(t, leader)
	require.Less(t, held, uint32(entry.LevelPreviousRelease))
	n := c.Nodes[slices.IndexFunc(c.Nodes, func(n *local.Server) bool { return n != leader })]
	require.NoError(t, n.Stop())
	n.SetBinary(os.Getenv("DEUCALION_BIN"))
	require.NoError(t, n.Start())
	cl := n.Client()
	defer cl.Close()
	harness.Await(t, time.Minute, "the node to say why it is not ready", func(ctx context.Context) error {
		resp, err := cl.Do(ctx, http.MethodGet, "/-/ready", nil, nil)
		if err == nil && !strings.Contains(string(resp.Body), "run deucalion confirm-upgrade against a node of "+entry.PreviousRelease) {
			err = fmt.Errorf("status %d: %s", resp.Status, resp.Body)
		}
		return err
	})
	require.Equal(t, held, levelOf(t, leader))

	runCommand(t, "confirm-upgrade", "--url="+n.Addr+","+leader.Addr)
	harness.WaitReady(t, n)
	harness.AwaitLevel(t, entry.LevelPreviousRelease, c.Nodes...)
	harness.Same(t, c)
}
