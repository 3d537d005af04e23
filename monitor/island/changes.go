// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"fmt"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/monitor/appender/writers"
)

// changeWatch notices when the samples that the cluster lacks may have changed, so that readers can
// keep them in between (see gapCache). Safe for concurrent use.
type changeWatch struct {
	mu         sync.Mutex // Protects the fields below.
	lastScrape int64      // The time of the newest local scrape, or of the opening of the store.
	appenders  int64      // The number of closed appenders.
	seen       filterInputs
	checked    time.Time
	changed    time.Time
}

// filterInputs stands for everything that a writers.Filter reads. Readers watch deletes themselves.
type filterInputs struct {
	appenders   int64
	scrapes     int64  // See writers.Log.ClusterProgress.
	lateScrapes uint64 // They may replace scrapes of the island.
	lastImport  uint64 // Another island may have merged the same intervals.
	outages     string
}

// appended must be called once the samples of an appender are visible. scrapedAt is 0 for rules.
func (c *changeWatch) appended(scrapedAt int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.appenders++
	c.lastScrape = max(c.lastScrape, scrapedAt)
}

// lastChange returns when it has last noticed a change.
func (c *changeWatch) lastChange(state *fsm.FSM, log *writers.Log, outages []outage) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if now.Sub(c.checked) < peers.PollInterval { // Each peer asks, and a check reads all targets.
		return c.changed
	}
	current := c.seen
	current.appenders, current.outages = c.appenders, fmt.Sprint(outages)
	current.lastImport, _, _ = kv.LastImport.Get(state)
	if c.checked.Sub(time.UnixMilli(c.lastScrape)) <= markerReach {
		current.lateScrapes = state.LateScrapes()
		current.scrapes = log.ClusterProgress(c.lastScrape, func(up labels.Labels) int64 {
			t, _ := state.NewestSample(up)
			return t
		})
	}
	if current != c.seen {
		c.seen, c.changed = current, now
	}
	c.checked = now
	return c.changed
}
