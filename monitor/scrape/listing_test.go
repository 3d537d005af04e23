// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/monitor/scrape/assign"
)

// A node gives up a target as soon as its scrape has failed, before the next node knows of that.
func TestFailingTargetsStayListed(t *testing.T) {
	runFakeNodes(t, ShardSpread, 60, func(c *fakeNodes) {
		time.Sleep(time.Minute)
		c.respond(refused, c.nodes...)
		for end := time.Now().Add(assign.TurnPeriod + 4*fakeInterval); time.Now().Before(end); time.Sleep(70 * time.Millisecond) {
			start, listed, shares := time.Now(), map[uint64]bool{}, map[string][]byte{}
			for _, n := range c.nodes {
				shares[n.cluster.Roster.ID()] = n.Share(start, "")
				for _, target := range n.RecentTargets()["j"] {
					listed[targetHash(target)] = true
				}
			}
			require.Len(c.t, listed, c.targets)
			time.Sleep(30 * time.Millisecond) // Targets also move during a request.
			for _, sent := range []map[string][]byte{shares, nil} {
				require.Empty(c.t, c.nodes[0].ListWarnings(c.t.Context(), []string{"n1", "n2", "n3"}, sent, start, "", false))
			}
		}
	})
}
