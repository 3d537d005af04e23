// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package runbook_test

import (
	"context"
	"fmt"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestRevertUpgrade needs a release with a lower log format level, so "make upgrade" runs it.
func TestRevertUpgrade(t *testing.T) {
	s := newSite(t)
	recoveryRow(t, "An upgrade must be reverted").says("node by node until the last node is upgraded", "backup from before the upgrade")
	current, previous := s.bin, os.Getenv("DEUCALION_PREVIOUS_BIN")
	require.NotEmpty(t, previous, `DEUCALION_PREVIOUS_BIN is not set; run "make upgrade"`)
	install := func(bin string, n *node) {
		s.stop(n)
		require.NoError(t, os.Remove(n.link))
		require.NoError(t, os.Symlink(bin, n.link))
	}
	rollOut := func(bin string, nodes ...*node) {
		for _, n := range nodes {
			install(bin, n)
			s.start(n)
			s.write(n)
		}
	}
	s.bin = previous
	nodes := s.clusterWithHistory(3)
	from, backedUp := s.backUp(nodes[0]), s.written()

	rollOut(current, nodes[:2]...)
	// Only an upgraded leader could write entries that the release cannot read.
	s.run("transfer-leader", nodes[0].url(), "--id="+nodes[0].Name)
	s.requireIntact(nodes...)
	rollOut(previous, nodes[:2]...)
	s.requireSamples(nodes...)

	rollOut(current, nodes...)
	cl := nodes[0].Client()
	defer cl.Close()
	s.await("the log format level to be raised", func(ctx context.Context) error {
		var status struct{ Level uint32 }
		err := cl.Data(ctx, "/api/v1/cluster", nil, &status)
		if err == nil && status.Level != entry.Level {
			err = fmt.Errorf("the level is %d", status.Level)
		}
		return err
	})
	s.requireSamples(nodes...)
	install(previous, nodes[0])
	require.NoError(t, nodes[0].Start())
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	require.ErrorIs(t, nodes[0].WaitReady(ctx), local.ErrExited)

	s.destroy(nodes...)
	s.want = backedUp
	n := s.newCluster(1)[0]
	s.run(section(t, "backup.md", "restore").command("restore", from, n.url())...)
	s.requireSamples(n)
}
