// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestUndoUpgradeKeepsRequirements checks that the previous release replays the records of the
// required features, and keeps them in its snapshots.
func TestUndoUpgradeKeepsRequirements(t *testing.T) {
	previous := lastRelease(t)
	n := harness.Prepare(t, local.ClusterOptions{Bin: previous, Nodes: 1, Flags: []string{"--config.file=" + os.DevNull}}).Nodes[0]
	start(t, n)
	restartWith(t, n, os.Getenv("DEUCALION_BIN"))
	harness.Await(t, deadline, "the record", func(context.Context) error {
		log, err := os.ReadFile(n.Log)
		if err == nil && !strings.Contains(string(log), "the features that every node needs") {
			return errNotYet
		}
		return err
	})
	require.NoError(t, n.Kill())
	n.SetBinary(previous)
	start(t, n)
	require.NoError(t, n.Stop())

	n.SetBinary(os.Getenv("DEUCALION_BIN"))
	n.RemoveFlag(receiverOn)
	require.NoError(t, n.Start())
	awaitLack(t, n, "the remote-write receiver")
}

// awaitLack waits until n is not ready because it lacks feature.
func awaitLack(t *testing.T, n *local.Server, feature string) {
	t.Helper()
	cl := n.Client()
	defer cl.Close()
	harness.Await(t, deadline, "the refusal", func(ctx context.Context) error {
		resp, err := cl.Do(ctx, http.MethodGet, "/-/ready", nil, nil)
		if err != nil {
			return err
		}
		if resp.Status != http.StatusServiceUnavailable || !strings.Contains(string(resp.Body), "this node lacks "+feature) {
			return fmt.Errorf("status %d: %s", resp.Status, resp.Body)
		}
		return nil
	})
}
