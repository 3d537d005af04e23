// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package runbook_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/test/framework"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestRevertUpgrade reverts an upgrade before and after the log format level rises.
func TestRevertUpgrade(t *testing.T) {
	s := newSite(t)
	current, previous := s.bin, harness.Build(t, framework.Release(framework.LastRelease))
	install := func(bin string, n *node) {
		s.stop(n)
		n.SetBinary(bin)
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
	s.bin = current
	s.run("confirm-upgrade", nodes[0].url())
	s.bin = previous
	harness.AwaitLevel(t, entry.Level, nodes[0].Server)
	s.requireSamples(nodes...)
	if entry.Level > entry.LevelPreviousRelease {
		install(previous, nodes[0])
		require.NoError(t, nodes[0].Start())
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		require.ErrorIs(t, nodes[0].WaitReady(ctx), local.ErrExited)
	} else { // This version adds no level, so the confirmation changes nothing.
		rollOut(previous, nodes[0])
		s.requireSamples(nodes...)
	}

	s.destroy(nodes...)
	s.want = backedUp
	n := s.newCluster(1)[0]
	s.run(section(t, "backup.md", "restore").command("restore", from, n.url())...)
	s.requireSamples(n)
}
