// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// While nothing commits, targets are scraped on schedule and stay with their nodes. Afterwards all
// scrapes are stored, which requires that they are committed in order.
func TestNoScrapeIsLostInAStall(t *testing.T) {
	for _, interval := range []time.Duration{time.Second, 5 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			c := startFailoverCluster(t, 0, appConfig(30, "scrape_interval: "+interval.String()))
			moves := c.metric("deucalion_scrape_shard_moves_total")
			c.stall(14 * time.Second)
			time.Sleep(13 * time.Second)
			require.Positive(t, c.metric("deucalion_scrape_queue_bytes"))
			time.Sleep(30 * time.Second)
			gaps := c.gaps()
			require.Equal(t, []time.Duration{interval, interval}, []time.Duration{gaps[0], gaps[len(gaps)-1]})
			require.Equal(t, moves, c.metric("deucalion_scrape_shard_moves_total"))
			for _, name := range []string{"deucalion_scrape_queue_bytes", "deucalion_scrape_queue_dropped_total", "deucalion_appender_refused_samples_total"} {
				require.Zero(t, c.metric(name), name)
			}
		})
	}
}

// A long stall loses all but its last 15 seconds, and the queue does not grow beyond those.
func TestQueuedScrapesExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startFailoverCluster(t, 0, appConfig(30, "scrape_interval: 5s"))
		c.stall(time.Minute)
		time.Sleep(25 * time.Second)
		bytes := c.metric("deucalion_scrape_queue_bytes")
		time.Sleep(30 * time.Second)
		require.Equal(t, bytes, c.metric("deucalion_scrape_queue_bytes"))
		time.Sleep(time.Minute)
		require.EqualValues(t, 30*9, c.metric("deucalion_scrape_queue_dropped_total"))
		gaps := c.gaps()
		require.Equal(t, 50*time.Second, gaps[len(gaps)-1])
		require.Zero(t, c.metric("deucalion_scrape_queue_bytes"))
	})
}
