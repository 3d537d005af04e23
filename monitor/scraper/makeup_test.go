// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	appInterval = 15 * time.Second
	makeUps     = "deucalion_scrape_make_ups_total"
)

// After a crash, no target has a gap of more than 1.5 intervals or two samples in one slot. The
// make-up scrapes are relabeled, and the next scrape marks their series stale.
func TestMakeUpScrape(t *testing.T) {
	for name, test := range map[string]struct {
		latency     time.Duration
		secondCrash bool
	}{
		"one crash":                      {},
		"slow targets":                   {latency: 3 * time.Second},
		"crash after the make-up scrape": {secondCrash: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startFailoverCluster(t, test.latency, appConfig(60, ""))
				require.Zero(t, c.metric(makeUps))
				moved := c.nodes[2].metric(t, "deucalion_scrape_targets")
				c.crash(2, 6*time.Second-test.latency)
				if test.secondCrash {
					time.Sleep(5 * time.Second)
					c.crash(1, 6*time.Second)
				}
				time.Sleep(3 * appInterval)

				gaps := c.gaps()
				require.GreaterOrEqual(t, slices.Min(gaps), appInterval/2)
				require.LessOrEqual(t, slices.Max(gaps), appInterval*3/2)
				require.Positive(t, c.metric(makeUps))
				require.Zero(t, c.metric("deucalion_scrape_make_up_failures_total"))
				require.Empty(t, samples(t, c.FSM, "unwanted"))
				if test.secondCrash {
					return
				}
				late := slices.DeleteFunc(gaps, func(gap time.Duration) bool { return gap <= appInterval+time.Millisecond })
				require.Len(t, late, int(c.metric(makeUps)), "every make-up scrape fills a gap")
				notStale := 0
				for _, values := range samples(t, c.FSM, "once") {
					if !slices.Contains(values, "stale") {
						notStale++
					}
				}
				// Only the last scrape of each target by each node has no successor.
				require.EqualValues(t, 60+moved, notStale)
			})
		})
	}
}

// A scrape that is more than half an interval late would duplicate the next one.
func TestNoMakeUpScrapeInNextSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startFailoverCluster(t, 0, appConfig(60, ""))
		c.crash(2, 40*time.Second)
		time.Sleep(2 * appInterval)
		require.Positive(t, c.metric(makeUps))
		require.GreaterOrEqual(t, slices.Min(c.gaps()), appInterval/2)
	})
}

// A handover misses no scrape, even if the previous owner is still waiting for a response when the
// target moves. Neither does a reload that changes the schedule.
func TestNoMakeUpScrapeWithoutMissedScrape(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startFailoverCluster(t, 1500*time.Millisecond, appConfig(60, ""))
		c.nodes[2].removed.Store(true)
		time.Sleep(2 * appInterval)
		require.InDelta(t, appInterval, slices.Max(c.gaps()), float64(time.Millisecond))
		c.removeLatency()
		c.configure(appConfig(60, "metrics_path: /other"))
		time.Sleep(2 * appInterval)
		require.Zero(t, c.metric(makeUps))
	})
}

// A scrape that seems to be missing may be in the local store of a node that was in island mode.
func TestNoMakeUpScrapeBeforeBackfill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startFailoverCluster(t, 0, appConfig(20, ""))
		c.backfillPending.Store(true)
		c.crash(2, 6*time.Second)
		time.Sleep(2 * appInterval)
		require.Zero(t, c.metric(makeUps))
		require.Greater(t, slices.Max(c.gaps()), appInterval*3/2)
	})
}
