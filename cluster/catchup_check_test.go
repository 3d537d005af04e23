// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/test/testkit/filetest"
)

func (n *testNode) isUnchecked() bool {
	_, ok := n.fsm.Unchecked()
	return ok
}

func (n *testNode) waitChecked() {
	n.t.Helper()
	n.eventually("the check after the catch-up passes", func() bool { return !n.isUnchecked() })
}

// awaitFatal returns the error with which a node has exited.
func (n *testNode) awaitFatal(fatal <-chan error) error {
	n.t.Helper()
	n.eventually("the node exits", func() bool { return len(fatal) > 0 })
	return <-fatal
}

// understatePositions makes the newest snapshot claim that the lagging node has all of its samples.
func (n *testNode) understatePositions() {
	n.t.Helper()
	dir, _ := n.newestSnapshot()
	filetest.EditWithChecksum(n.t, filepath.Join(dir, snapshot.ManifestName), func(m map[string]any) {
		for _, b := range m["blocks"].([]any) {
			b.(map[string]any)["pos"] = 1
		}
	})
}

// The check takes several rounds for a long absence, and reads nothing that is much older.
func TestCatchUpIsChecked(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newInSync(t, nil)
		n := l.behind
		n.crash()
		l.total, l.missing = l.total+12, l.missing+12
		l.advance(t)
		n.start()
		l.requireCaughtUp(t)
		n.waitChecked()
		require.Equal(t, 2.0, n.metric("deucalion_cluster_digests_total"))
		require.Equal(t, consistency.Equal, l.other.awaitStatus(n.ID()).Result)
		const partition = fillSeries * fillSamples
		require.InDelta(t, l.missing*partition+partition/2, n.metric("deucalion_fsm_digest_samples_total"), fillSeries)
	})
}

// A node whose catch-up has gone wrong stops serving, and fetches only the time range of its absence
// again.
func TestWrongCatchUpIsRepaired(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, nil)
		n, fatal := l.behind, make(chan error, 1)
		n.cfg.OnFatal = func(err error) { fatal <- err }
		l.leader.understatePositions()
		n.start()
		require.ErrorIs(t, n.awaitFatal(fatal), fsm.ErrDiffers)
		require.NotEqual(t, l.leader.content(), n.content())
		require.ErrorIs(t, n.Ready(), fsm.ErrDiffers)
		require.Equal(t, 1.0, l.leader.metric("deucalion_cluster_digest_mismatch"))

		n.crash()
		n.start()
		n.waitReady()
		require.Equal(t, l.leader.content(), n.content())
		l.requireCaughtUp(t)
		require.Less(t, n.fetched(), l.leader.offered()/2)
		n.waitChecked()
		n.eventually("the mismatch is cleared", func() bool { return l.leader.metric("deucalion_cluster_digest_mismatch") == 0 })
		n.waitRecovered()
	})
}

// One other node is no proof. The node keeps its data and its vote, and stays unchecked, even across a
// restart, until a majority has outvoted it.
func TestWrongCatchUpAwaitsAMajority(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newLagging(t, func(c *cluster.Config) { c.SnapshotMaxRate = 1000 })
		n, fatal := l.behind, make(chan error, 1)
		n.cfg.OnFatal = func(err error) { fatal <- err }
		l.leader.understatePositions()
		n.start()
		n.eventually("the download starts", func() bool { return n.fetched() > 0 })
		l.other.crash()
		n.eventually("the check is repeated", func() bool { return n.metric("deucalion_cluster_digests_total") >= 2 })
		require.True(t, n.isUnchecked())
		require.Positive(t, n.metric("deucalion_cluster_digest_backlog_seconds"))
		n.stop()
		n.start()
		n.waitReady()
		time.Sleep(time.Minute)
		require.True(t, n.isUnchecked())
		require.NoError(t, n.fsm.Err())

		l.other.start()
		require.ErrorIs(t, n.awaitFatal(fatal), fsm.ErrDiffers)
	})
}
