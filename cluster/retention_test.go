// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// queryCutoff returns the time before which the retention time has dropped or hidden all samples.
func (n *testNode) queryCutoff() int64 {
	deferred, _ := n.fsm.RetentionState().Deferred()
	return max(deferred.Cutoff, n.fsm.Cutoff())
}

// The cutoff follows the retention time of a majority in both directions, within two seconds.
func TestRetentionTimeOfAMajority(t *testing.T) {
	simulate(t, func(t *sim) {
		var days [3]atomic.Int64
		for i := range days {
			days[i].Store(10)
		}
		daysOf := func(id string) *atomic.Int64 { return &days[id[1]-'0'] }
		t.retention = func(id string) (time.Duration, int64) { return time.Duration(daysOf(id).Load()) * 24 * time.Hour, 0 }
		nodes := startCluster(t, nil)
		waitLevel(t, nodes)
		leader, followers := leaderOf(t, nodes)
		now := time.Now()
		leader.put("m", now.UnixMilli(), 1)
		step := func(n *testNode, configured int64, want int) {
			t.Helper()
			daysOf(n.ID()).Store(configured)
			time.Sleep(2 * time.Second)
			require.Equal(t, now.UnixMilli()-int64(want)*24*time.Hour.Milliseconds(), leader.fsm.Cutoff())
		}
		step(leader, 1, 10)
		step(followers[0], 90, 10)
		followers[1].stop()
		time.Sleep(time.Minute)
		step(leader, 2, 10)
		step(leader, 30, 30)
	})
}
