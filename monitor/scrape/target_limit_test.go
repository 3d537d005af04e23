// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// target_limit applies to the targets of all nodes, after relabeling and deduplication.
func TestTargetLimitCountsForCluster(t *testing.T) {
	// Of 26 discovered targets, one is dropped and one becomes a duplicate.
	const relabel = `
  relabel_configs:
  - {action: drop, source_labels: [__address__], regex: 't25.*'}
  - {source_labels: [__address__], regex: 't24.*', target_label: __address__, replacement: 't0.test:80'}`
	synctest.Test(t, func(t *testing.T) {
		c := startFailoverCluster(t, 0, appConfig(26, "target_limit: 23"+relabel))
		requireTargets := func(up, lastError string) {
			t.Helper()
			all := samples(t, c.FSM, "up")
			require.Len(t, all, 24)
			for series, values := range all {
				require.Equal(t, up, values[len(values)-1], series)
			}
			for _, n := range c.nodes {
				for _, target := range n.Pools().TargetsActive()["app"] {
					if lastError == "" {
						require.NoError(t, target.LastError())
					} else {
						require.EqualError(t, target.LastError(), lastError)
					}
				}
			}
		}
		requireTargets("0", "target_limit exceeded (number of targets: 24, limit: 23)")
		require.Zero(t, c.requests.Load())
		for _, n := range c.nodes {
			require.EqualValues(t, 23, n.metric(t, "prometheus_target_scrape_pool_target_limit"))
			require.Positive(t, n.metric(t, "prometheus_target_scrape_pool_exceeded_target_limit_total"))
		}

		c.configure(appConfig(26, "target_limit: 24"+relabel))
		time.Sleep(2 * appInterval)
		requireTargets("1", "")

		c.crash(2, 6*time.Second)
		time.Sleep(2 * appInterval)
		requireTargets("1", "")

		c.configure(appConfig(26, "target_limit: 5"+relabel))
		time.Sleep(2 * appInterval)
		requireTargets("0", "target_limit exceeded (number of targets: 24, limit: 5)")
		for series, values := range samples(t, c.FSM, "requested_ms") {
			require.Equal(t, "stale", values[len(values)-1], series)
		}
	})
}
