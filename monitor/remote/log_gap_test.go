// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// shortLog is a log that begins at first.
type shortLog struct {
	Log
	first *atomic.Uint64
}

func (l shortLog) FirstLogIndex() uint64 { return l.first.Load() }

// loggingCluster adds the end of the logs to the reports of a fakeCluster.
type loggingCluster struct {
	fakeCluster
	last  uint64
	alive bool // Whether the voters without a report are running.
}

func (c loggingCluster) Alive(string) bool { return c.alive }

func (c loggingCluster) Reports() map[string]peers.Report {
	reports := c.fakeCluster.Reports()
	for id, r := range reports {
		r.LastIndex = c.last
		reports[id] = r
	}
	return reports
}

// The local log begins at index 100. One endpoint is current, and the other one needs entry 51.
func TestGapIsLeftToOtherVoters(t *testing.T) {
	const forever = time.Hour
	s := follower(t, "{name: current, url: 'http://a/'}, {name: behind, url: 'http://b/'}")
	current, behind := s.endpoints[0], s.endpoints[1]
	s.proposePositions(t.Context(), entry.Shipped{Positions: map[string]uint64{current.key: 120, behind.key: 50}})
	log := shortLog{s.opts.Cluster.Log, new(atomic.Uint64)}
	s.opts.Cluster.Log, s.metrics = log, newShipMetrics(prometheus.NewRegistry(), s.opts.FSM)
	from := func(start uint64) []protocol.RemoteWriteEndpoint {
		return []protocol.RemoteWriteEndpoint{{ID: current.id, LogStart: start}, {ID: behind.id, LogStart: start}}
	}
	for name, tc := range map[string]struct {
		a                         []protocol.RemoteWriteEndpoint
		lags, alive               bool
		overtaken, outgrowsOwnLog bool
		waits                     time.Duration
		state                     health.State
	}{
		"a voter has all":            {a: from(10), waits: forever, state: health.Degraded},
		"a voter has a part":         {a: from(80), waits: forever, state: health.Degraded},
		"no voter has more":          {a: from(100), state: health.Healthy},
		"a voter needs a snapshot":   {a: from(10), lags: true, state: health.Healthy},
		"a voter lacks the endpoint": {a: from(10)[:1], state: health.Healthy},
		"a voter is down":            {waits: dropGrace, state: health.Healthy},
		"a voter is out of reach":    {alive: true, waits: forever, state: health.Healthy},
		"the endpoint is too slow":   {a: from(80), overtaken: true},
		"the wait loses more":        {a: from(10), outgrowsOwnLog: true, waits: dropGrace, state: health.Degraded},
	} {
		t.Run(name, func(t *testing.T) {
			c := loggingCluster{fakeCluster{a: tc.a, b: from(110)}, 130, tc.alive}
			if tc.lags {
				c.last = 60
			}
			s.opts.Cluster.Roster = c
			log.first.Store(100)
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), forever)
				defer cancel()
				f := &feed{shipper: s, endpoint: behind, sender: &sender{}, enqueued: logPosition{index: 50}, mayHandOver: !tc.overtaken}
				f.delivered.Store(&logPosition{index: 50})
				start, done := time.Now(), make(chan struct{})
				go func() {
					defer close(done)
					f.crossGap(ctx, 51)
				}()
				synctest.Wait()
				require.Equal(t, tc.state, s.checkLogGaps().State)
				if tc.outgrowsOwnLog {
					log.first.Add(5)
				}
				<-done
				require.Equal(t, tc.waits, time.Since(start))
				require.Equal(t, tc.waits != forever, f.enqueued.index == log.FirstLogIndex()-1, "skipped")
			})
		})
	}
}
