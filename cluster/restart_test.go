// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The leader's retries do not keep a follower waiting after it has returned.
func TestRestartedFollowerIsReadyAtOnce(t *testing.T) {
	simulate(t, func(t *sim) {
		leader, followers := leaderOf(t, startCluster(t, nil))
		for i, down := range []time.Duration{11 * time.Second, 22 * time.Second, 150 * time.Second} {
			followers[0].stop()
			leader.mustWrite(i)
			time.Sleep(down)
			followers[0].start()
			start := time.Now()
			followers[0].waitReady()
			require.Less(t, time.Since(start), time.Second, "after %s", down)
			require.Equal(t, i+1, followers[0].count())
		}

		// Nor does an absent follower delay the leader's shutdown.
		followers[0].stop()
		leader.mustWrite(9)
		time.Sleep(5 * time.Second)
		start := time.Now()
		leader.stop()
		require.Less(t, time.Since(start), 3*time.Second)
	})
}
