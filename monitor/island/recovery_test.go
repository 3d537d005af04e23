// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
)

func TestFormerIslands(t *testing.T) {
	end := time.Unix(1e9, 0)
	idle, former := member("n1", protocol.IslandStatus{}), member("n2", protocol.IslandStatus{Store: true, Newest: end})
	early := member("n3", protocol.IslandStatus{Store: true, Newest: end.Add(-5 * time.Minute)})
	active := member("n3", protocol.IslandStatus{Store: true, Newest: end, Since: end.Add(-time.Hour)})
	outdated := member("n2", protocol.IslandStatus{})
	outdated.Stale = true
	for name, tc := range map[string]struct {
		outage  time.Duration
		members []cluster.Member
		ids     string
		sure    bool
	}{
		"a slow failover does not wait for the dead leader": {12 * time.Second, []cluster.Member{idle}, "", true},
		"a missing node may have been an island":            {time.Hour, []cluster.Member{idle, early}, "n3", false},
		"an island until the end is good enough":            {time.Hour, []cluster.Member{idle, former}, "n2", true},
		"all islands count":                                 {time.Hour, []cluster.Member{idle, former, early}, "n2n3", true},
		"an island is about to leave":                       {30 * time.Second, []cluster.Member{idle, active}, "", false},
		"a report from before a pause":                      {30 * time.Second, []cluster.Member{idle, outdated}, "", false},
		"a store from before the outage":                    {time.Minute, []cluster.Member{idle, idle, early}, "", true},
	} {
		r := outageRecord{Alive: end.Add(-tc.outage)}
		r.beat(end, 10*time.Second)
		ids := ""
		for _, p := range formerIslands(r, tc.members) {
			ids += p.id
		}
		require.Equal(t, tc.ids, ids, name)
		require.Equal(t, tc.sure, hasLatestState(r, tc.members, 3), name)
		r.RulesDue = false
		require.Empty(t, formerIslands(r, tc.members), "a late island must not restart the rules")
	}
}

// A slow election during the recovery neither restarts the wait for the rule state, nor hides the
// state and the samples of the island.
func TestSecondOutageDuringRecovery(t *testing.T) {
	now := time.Now()
	start, end := now.Add(-time.Hour), now.Add(-recoveryTimeout)
	r := outageRecord{Alive: start}
	r.beat(end, 10*time.Second)
	r.beat(now, 10*time.Second)
	require.Len(t, r.Outages, 2)
	require.False(t, r.FirstDue.recent())
	islands := formerIslands(r, []cluster.Member{member("n2", protocol.IslandStatus{Store: true, Newest: end.Add(-time.Second)})})
	require.Len(t, islands, 1)
	require.Equal(t, outage{start, now}, r.latestOutages())
}

func member(id string, status protocol.IslandStatus) cluster.Member {
	b, _ := json.Marshal(status)
	return cluster.Member{ID: id, Told: map[string]json.RawMessage{protocol.IslandAttr.Name(): b}}
}
