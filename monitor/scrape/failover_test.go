// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

const appInterval = 15 * time.Second

// After a silent failure, a target misses at most one scrape, and keeps its schedule.
func TestGapAfterFailure(t *testing.T) {
	for name, latency := range map[string]time.Duration{"fast targets": 0, "slow targets": 3 * time.Second} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startFailoverCluster(t, latency, appConfig(60, ""))
				c.crash(2, 6*time.Second-latency)
				time.Sleep(3 * appInterval)
				gaps := c.gaps()
				require.InDelta(t, appInterval, slices.Min(gaps), float64(time.Millisecond))
				require.InDelta(t, 2*appInterval, slices.Max(gaps), float64(time.Millisecond))
				require.Empty(t, samples(t, c.FSM, "unwanted"))
			})
		})
	}
}
