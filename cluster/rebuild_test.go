// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// A node deletes its outdated data if, and only if, that makes the leader's snapshot fit.
func TestCatchUpBesideOutdatedData(t *testing.T) {
	simulate(t, func(t *sim) {
		l := newInSync(t, nil)
		n := l.behind
		n.crash()
		fill := labels.MustNewMatcher(labels.MatchEqual, "__name__", "fill")
		_, err := l.leader.Requests.Propose(t.Context(), entry.EncodeDelete(entry.Delete{
			ID: "old", Selectors: [][]*labels.Matcher{{fill}}, Maxt: 2 * partitionMillis,
		}))
		require.NoError(t, err)
		l.leader.fsm.Storage().RequestFreeze()
		l.leader.padLog()
		require.NoError(t, l.leader.fsm.Storage().Clean(t.Context()))
		l.advance(t)

		var size atomic.Int64
		var exits atomic.Bool
		dir := n.cfg.Dir
		require.Less(t, snapshotstore.FreeableBytes(dir), l.leader.offered())
		size.Store(l.leader.offered() - 1)
		n.cfg.Hooks.Room = fakeDiskSpace(func() int64 { return max(0, size.Load()-snapshotstore.FreeableBytes(dir)) })
		n.cfg.OnFatal = func(err error) { exits.Store(errors.Is(err, snapshotstore.ErrRebuildRequested)) }
		n.start()
		time.Sleep(time.Minute)
		require.False(t, exits.Load(), "the snapshot would not fit on the empty disk either")

		size.Store(l.leader.offered()*21/20 + 10<<10)
		n.eventually("the node exits for a rebuild", exits.Load)
		n.crash()

		l.leader.cfg.ListenAddress = l.leader.ListenAddress()
		l.leader.crash()
		exits.Store(false)
		require.NoError(t, cluster.CheckRebuild(n.cfg))
		n.start()
		require.NoError(t, n.Recovering(), "a voter has died since the exit, so the data must stay")
		l.leader.start()
		time.Sleep(time.Minute)
		n.eventually("the node exits again", exits.Load)
		n.crash()
		require.NoError(t, cluster.CheckRebuild(n.cfg))
		n.start()
		require.ErrorContains(t, n.Recovering(), "outdated data")
		l.requireCaughtUp(t)
		n.eventually("the node votes again", func() bool { return n.Recovering() == nil })
	})
}
