// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/progress"
)

// The two snapshots of an erasure take longer than any limit, but make progress.
func TestErasureOutlastsSlowSnapshots(t *testing.T) {
	simulate(t, func(t *sim) {
		var slow atomic.Pointer[testNode]
		cfg := cluster.Config{NodeID: "a"}
		cfg.Hooks.Snapshot = func() error {
			for i := 0; slow.Load() != nil && i < 11; i++ {
				time.Sleep(time.Minute)
				progress.Tick(slow.Load().SnapshotContext())
			}
			return nil
		}
		n := startNode(t, cfg)
		n.waitReady()
		n.writeMany(0, 5)
		selector := []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, "user", "secret")}
		deleted, err := n.Requests.Propose(t.Context(), entry.EncodeDelete(entry.Delete{ID: "d", Selectors: [][]*labels.Matcher{selector}, Maxt: 1}))
		require.NoError(t, err)
		slow.Store(n)
		defer slow.Store(nil)

		ctx, cancel := progress.Watch(t.Context(), 2*time.Minute)
		defer cancel()
		shown := make(chan progress.Status, 1)
		time.AfterFunc(5*time.Minute, func() { shown <- progress.From(ctx).Status() })
		require.Empty(t, n.Maintenance.Erase(ctx, deleted.Index, nil))
		require.Equal(t, "Replacing the Raft snapshots on node a", (<-shown).Step)
	})
}

// A follower renews its lease while it loads a snapshot, so the leader keeps the log after it.
func TestInstallationOutlastsTheLease(t *testing.T) {
	simulate(t, func(t *sim) {
		loading, resume := context.WithCancel(t.Context())
		defer resume()
		var loads atomic.Int64
		l := newLagging(t, func(c *cluster.Config) {
			c.Hooks.BeforeRestore = func() {
				loads.Add(1)
				<-loading.Done()
			}
		})
		l.behind.start()
		l.behind.eventually("the installation begins", func() bool { return loads.Load() > 0 })
		for i := range 3 {
			time.Sleep(time.Minute)
			l.leader.padLog()
			require.NoError(t, l.leader.Snapshot(t.Context()), i)
		}
		resume()
		l.behind.waitReady()
		require.Equal(t, l.leader.content(), l.behind.content())
		require.Equal(t, int64(1), loads.Load())
	})
}
