// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package replication

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/peers"
)

func TestConfirmedBy(t *testing.T) {
	leader, follower := peers.Report{Term: 2, Leader: true, CommitIndex: 9}, peers.Report{Term: 2, CommitIndex: 7}
	newer, wiped := peers.Report{Term: 3}, peers.Report{Term: 2, Recovering: "wiped"}
	for name, c := range map[string]struct {
		oldestFirst []peers.Report
		decisive    int // -1 if there is no proof.
	}{
		"the leader is the oldest":   {[]peers.Report{leader, follower, follower}, 0},
		"the quorum is older":        {[]peers.Report{follower, follower, leader}, 1},
		"five voters":                {[]peers.Report{follower, follower, newer, follower, leader}, 1},
		"a majority has moved on":    {[]peers.Report{newer, newer, leader}, -1},
		"a voter has lost its votes": {[]peers.Report{newer, wiped, leader}, -1},
		"no leader":                  {[]peers.Report{follower, follower, follower}, -1},
	} {
		var voters []timedReport
		for i, r := range c.oldestFirst {
			voters = append(voters, timedReport{r, time.Unix(int64(i), 0)})
		}
		at, index := confirmedBy(voters, 2)
		if c.decisive < 0 {
			require.Zero(t, at, name)
			continue
		}
		require.Equal(t, time.Unix(int64(c.decisive), 0), at, name)
		require.Equal(t, leader.CommitIndex, index, name)
	}
}
