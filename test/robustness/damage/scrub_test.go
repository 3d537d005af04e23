// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package damage_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/ledger"
)

// TestScrub flips a bit in a block of a running node while no query reads the block. The scrub must
// find the corruption, and the node must log the file name and exit. After a restart, the node must
// have quarantined and restored the block.
func TestScrub(t *testing.T) {
	c := harness.New(t, "--storage.scrub-interval=1s")
	l := ledger.New("scrub")
	w := load(t, c, l)
	for i, file := range []string{"chunks/000001", "index"} {
		t.Run(file, func(t *testing.T) {
			n := c.Nodes[i]
			harness.Progress(t, l, 20)
			require.NoError(t, n.Client().Clean(t.Context())) // Flushes the memtables to blocks.
			// Takes a Raft snapshot that includes the blocks.
			require.NoError(t, n.Stop())
			harness.Start(t, c)
			harness.Progress(t, l, 20)
			w.Pause() // A retried write would read the block.
			defer w.Resume()
			before, mark := match(t, n, snapshots), logSize(t, n)
			name := flip(t, n, "live/0*/"+file, atFraction(0.5))
			harness.Await(t, 90*time.Second, n.Name+" to exit", func(context.Context) error {
				if n.Running() {
					return errNotYet
				}
				return nil
			})
			awaitLine(t, n, mark, "Found a corrupt block on disk", name)
			supervise(t, n)
			awaitLine(t, n, mark, msgSnapshotQuarantined, "/"+file)
			requireQuarantined(t, n, snapshots, before)
			harness.Check(t, c, l)
		})
	}
	w.Finish()
	harness.Check(t, c, l)
	t.Log(l.Summary())
}
