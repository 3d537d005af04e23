// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package guides_test

import (
	"testing"

	"github.com/stretchr/testify/require"
)

const undoPage = "how-to/undo-retention.md"

// TestPageUndoRetention pushes a retention that is too short, and takes it back.
func TestPageUndoRetention(t *testing.T) {
	s := newCluster(t)
	revert := s.procedure(undoPage, "## Revert a mistake")
	s.run(addToTSDBSection("    retention: {time: 4d}\n"), revert.command("config push"))
	s.await(revert.command("retention show"), "HIDDEN SAMPLES")
	s.awaitValue("sum(count_over_time(history[30d]))", 3, nodeNames...)
	s.run(revert.command("config rollback"))
	s.awaitIntact(nodeNames...)

	s.run(revert.command("config push"))
	s.await(revert.command("retention show"), "HIDDEN SAMPLES")
	require.Contains(t, s.run("echo yes | "+s.procedure(undoPage, "## Confirm an intended change").command("clean-tombstones")), "HIDDEN SAMPLES")
	s.await(revert.command("retention show")+" | { ! grep HIDDEN; }", "")
}
