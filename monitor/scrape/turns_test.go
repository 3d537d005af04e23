// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	promscrape "github.com/prometheus/prometheus/scrape"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/monitor/scrape"
)

// blockedNode has a first scrape that takes all turns for large responses, and does not commit.
type blockedNode struct {
	*meteredNode
	release func()
}

// turnFiller returns a response that needs all turns.
func turnFiller() []byte {
	return append(exposition("filler{n=\"%d\"} 1", 600), comment(int64(cpu.Count())<<19)...)
}

func comment(bytes int64) string { return "# " + strings.Repeat("x", int(bytes)) + "\n" }

func startBlockedNode(t *testing.T, usable int64, blocker []byte, before func(*meteredNode), jobs ...string) *blockedNode {
	settings, block := map[string]string{"blocker": ""}, make(chan chan struct{}, 1)
	for _, job := range jobs {
		settings[job] = ""
	}
	n := &blockedNode{meteredNode: startMeteredNode(t, usable, settings, func(o *scrape.Options) {
		o.Appendable = commitObserver{o.Appendable, func() {
			select {
			case released := <-block:
				<-released
			default:
			}
		}}
	})}
	before(n.meteredNode)
	released := make(chan struct{})
	block <- released
	n.start("blocker", blocker)
	n.release = sync.OnceFunc(func() { close(released) })
	t.Cleanup(n.release)
	return n
}

// start begins a scrape, and returns when it has waited noticeably.
func (n *meteredNode) start(job string, body []byte) {
	n.handlers.Store(job, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(body) }))
	n.gates[job].open <- struct{}{}
	time.Sleep(2500 * time.Millisecond)
}

func (n *meteredNode) target(job string) *promscrape.Target {
	return n.Pools().TargetsActive()[job][0]
}

func TestFirstScrapesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		large := exposition(requestSeries, 2000)
		n := startBlockedNode(t, 1<<30, turnFiller(), func(n *meteredNode) {
			require.NoError(t, n.scrape("warm", large))
			require.NoError(t, n.scrape("churning", large))
		}, "warm", "churning", "cold", "small")
		series := n.FSM.SeriesCount()
		n.start("cold", large)
		n.start("churning", exposition(`replaced_`+requestSeries, 2000))
		require.Equal(t, series, n.FSM.SeriesCount())
		require.EqualValues(t, 2, n.metric(t, "deucalion_scrape_waiting_targets"))

		warmAt := n.target("warm").LastScrape()
		n.start("warm", large)
		n.start("small", exposition(requestSeries, 10))
		require.True(t, n.target("warm").LastScrape().After(warmAt))
		require.Equal(t, series+10+5, n.FSM.SeriesCount())

		n.release()
		time.Sleep(2 * time.Second)
		require.Greater(t, n.FSM.SeriesCount(), series+4000)
		require.Zero(t, n.metric(t, "deucalion_scrape_waiting_targets"))
		require.Equal(t, promscrape.HealthGood, n.target("cold").Health())
	})
}

// A response that cannot wait says nothing about its target.
func TestScrapeWithoutTurnIsDiscarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startBlockedNode(t, 256<<20, turnFiller(), func(*meteredNode) {}, "waits", "discarded")
		body := append(exposition("x{n=\"%d\"} 1", 10), comment(n.policy.Allowance(memory.Scrapes)/6)...)
		n.start("waits", body)
		n.start("discarded", body)
		<-n.gates["discarded"].reached
		require.Equal(t, promscrape.HealthUnknown, n.target("discarded").Health())
		require.EqualValues(t, 2, n.metric(t, "deucalion_scrape_waiting_targets"))
		n.release()
		time.Sleep(time.Second)
		require.Len(t, samples(t, n.FSM, "up"), 2)

		n.start("discarded", body)
		require.Len(t, samples(t, n.FSM, "up"), 3)
		require.Zero(t, n.metric(t, "deucalion_scrape_waiting_targets"))
	})
}

// While an overloaded node has a large backlog of commits, it starts only the scrapes of small targets.
func TestBacklogDelaysLargeScrapes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bodies := map[string][]byte{"large": exposition(requestSeries, 1000), "small": exposition(requestSeries, 10)}
		n := startBlockedNode(t, 1<<30, exposition("backlog{n=\"%d\"} 1", 100_000), func(n *meteredNode) {
			for job, body := range bodies {
				require.NoError(t, n.scrape(job, body))
			}
		}, "large", "small")
		begins := func(job string) bool {
			select {
			case <-n.gates[job].reached:
				return true
			case <-time.After(3 * time.Minute):
				return false
			}
		}
		for job, body := range bodies { // These scrapes have begun before the backlog.
			n.start(job, body)
		}
		require.True(t, begins("small"))
		require.False(t, begins("large"))
		require.Positive(t, n.metric(t, "deucalion_scrape_delayed_total"))
		n.release()
		require.True(t, begins("large"))
	})
}
