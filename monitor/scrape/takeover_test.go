// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
)

func TestStopNeitherMissesNorRepeatsScrapes(t *testing.T) {
	runFakeNodes(t, ShardSpread, 150, func(c *fakeNodes) {
		time.Sleep(30 * time.Second)
		go func() { _ = c.nodes[2].Stop(context.Background()) }()
		_, load := c.requireScraped(2, 1)
		require.InDelta(c.t, 1, load, 1e-9)
		c.requireSteady("n1", "n2")
	})
}

func TestLocalTargetsOfStoppedNode(t *testing.T) {
	runFakeNodes(t, ShardSpread, -1, func(c *fakeNodes) {
		cfg, err := config.Load(`scrape_configs: [{job_name: j, scrape_interval: 15s, static_configs: [{targets: ["localhost:9100"]}]}]`,
			slog.New(slog.DiscardHandler))
		require.NoError(c.t, err)
		for _, n := range c.nodes {
			n.ownMachine.Store(true)
			require.NoError(c.t, n.ApplyConfig(cfg))
		}
		time.Sleep(30 * time.Second)
		require.NoError(c.t, c.nodes[2].Stop(context.Background()))
		up, _ := c.observe(3 * time.Minute)
		require.Empty(c.t, up["n3:9100"], "the process still runs, as during a long startup")

		c.network.Cut("n1", "n3")
		c.network.Cut("n2", "n3")
		up, _ = c.observe(time.Minute)
		require.Empty(c.t, up["n3:9100"], "it may be restarting")
		time.Sleep(10 * time.Second)
		up, requests := c.observe(time.Minute)
		require.Equal(c.t, 8, requests)
		require.Len(c.t, up["n3:9100"], 4)
		for _, s := range up["n3:9100"] {
			require.Zero(c.t, s.value)
			require.True(c.t, s.alone)
		}
	})
}

func TestPauseStartsEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tracker standingTracker
		before := tracker.get().epoch
		time.Sleep(time.Second)
		require.Equal(t, before, tracker.get().epoch)
		time.Sleep(5 * time.Second)
		require.Equal(t, before+1, tracker.get().epoch)
		require.Equal(t, before+1, tracker.get().epoch)
	})
}

// n1 has answered n2 just before it got the target too, and asks before n2 has read that answer.
func TestCrossingTakeovers(t *testing.T) {
	runFakeNodes(t, ShardSpread, -1, func(c *fakeNodes) {
		time.Sleep(10 * time.Second)
		target := &scheduledTarget{key: 1, loop: &loop{loopTiming: loopTiming{Interval: time.Minute}}}
		s := &schedule{Scraper: c.nodes[1].Scraper, byKey: map[uint64]*scheduledTarget{1: target}}
		require.True(c.t, s.answer(protocol.TakeoverQuery{Node: "n3", Keys: []uint64{1}})[1].Holds)
		require.False(c.t, s.answer(protocol.TakeoverQuery{Node: "n1", Keys: []uint64{1}})[1].Holds)
		s.acquire(target, takeoverPoll{standing: s.standing.get()})
		require.Zero(c.t, target.epoch)
	})
}

// In a rolling restart, the new owner may have started after the first scrape of a target was due.
func TestInterruptedFirstScrapeIsRepeatedLate(t *testing.T) {
	runFakeNodes(t, ShardSpread, -1, func(c *fakeNodes) {
		time.Sleep(10 * time.Second)
		target := &scheduledTarget{key: 1, since: time.Now(), loop: &loop{loopTiming: loopTiming{Interval: time.Hour}}}
		s := &schedule{Scraper: c.nodes[1].Scraper}
		running := protocol.TakeoverReport{1: {Due: target.loop.due(time.Now()), State: protocol.ScrapeRunning}}
		s.acquire(target, takeoverPoll{standing: s.standing.get(), reports: []protocol.TakeoverReport{running}})
		s.acquire(target, takeoverPoll{standing: s.standing.get()})
		require.True(c.t, s.needsLateScrape(target.loop, target.missed))
	})
}
