// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
)

// Followers read their CPU quota only during a stall, but early enough for a meter that needs
// two readings.
func TestQuotaIsReadOnlyDuringStall(t *testing.T) {
	simulate(t, func(t *sim) {
		var stuck sync.Map // The IDs of the nodes that apply nothing.
		t.hooks = func(id string, h *cluster.Hooks) {
			isStuck := func() bool { _, ok := stuck.Load(id); return ok }
			h.AfterApply = func() {
				for isStuck() {
					time.Sleep(100 * time.Millisecond)
				}
			}
		}
		var readings atomic.Int64
		leader, followers := leaderOf(t, startCluster(t, func(c *cluster.Config) {
			firstReading := sync.OnceValue(time.Now)
			c.QuotaExhausted = func() bool {
				readings.Add(1)
				return time.Since(firstReading()) >= time.Second
			}
		}))
		term := leader.Roster.CurrentTerm()
		for i := range 30 {
			time.Sleep(1100 * time.Millisecond)
			followers[0].mustWrite(i)
		}
		require.Zero(t, readings.Load())

		stuck.Store(leader.ID(), true)
		var writes sync.WaitGroup
		defer writes.Wait()
		defer stuck.Clear()
		for i := range 3 {
			writes.Go(func() { _, _ = followers[0].write(t.Context(), 100+i) }) // They may time out.
			time.Sleep(electionTimeout)
		}
		require.Positive(t, readings.Load())
		require.Equal(t, term, followers[0].Roster.CurrentTerm())
	})
}
