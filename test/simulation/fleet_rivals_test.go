// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"net"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// These scenarios time a fault so that the scrapes of a node without a quorum meet slow exporters.

var serialExporters = []string{"serial/0", "serial/1", "serial/2"}

// The requests that a silent node has given up must not reach the exporters when it returns.
func TestFleetGetsNoAbandonedRequests(t *testing.T) {
	withFleet(t, func(s *injection) {
		w, m := s.w, s.followers[0]
		// The node scrapes all targets during the first fault, so it has more connections in the second.
		for range 2 {
			begin := time.Now()
			w.silence(m)
			time.Sleep(70 * time.Second)
			w.repair()
			repaired := time.Now()
			w.fleet.declare(begin, singleFault, m)
			time.Sleep(time.Second)
			for _, instance := range serialExporters {
				require.LessOrEqual(w, w.fleet.requestsFrom(m, instance, repaired), 1, instance)
			}
			time.Sleep(time.Minute)
		}
	})
}

// A single-threaded exporter, such as Python's HTTPServer, closes each connection after one response.
// It serves nobody else while it waits for a request on an unused one.
func TestFleetGetsNoUnusedConnections(t *testing.T) {
	withFleet(t, func(s *injection) {
		w, m, begin := s.w, s.followers[0], time.Now()
		w.fleet.server.SetKeepAlivesEnabled(false)
		w.silence(m)
		time.Sleep(70 * time.Second)
		w.repair()
		w.fleet.declare(begin, singleFault, m)
		time.Sleep(time.Minute)
		// A request normally follows its handshake within a millisecond.
		require.Less(w, w.fleet.unused.longest(), 100*time.Millisecond, "the longest time for which a connection was unused")
	})
}

// unusedConnections measures for how long the connections of a server stay open without a request.
type unusedConnections struct {
	mu      sync.Mutex
	since   map[net.Conn]time.Time // The open connections that have sent no request yet.
	maxPast time.Duration          // The longest time of the other connections.
}

// track is an http.Server.ConnState.
func (u *unusedConnections) track(c net.Conn, state http.ConnState) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if state == http.StateNew {
		u.since[c] = time.Now()
	} else if since, ok := u.since[c]; ok {
		u.maxPast = max(u.maxPast, time.Since(since))
		delete(u.since, c)
	}
}

func (u *unusedConnections) longest() time.Duration {
	u.mu.Lock()
	defer u.mu.Unlock()
	longest := u.maxPast
	for _, since := range u.since {
		longest = max(longest, time.Since(since))
	}
	return longest
}

// A node that cannot connect to its peers scrapes all targets, some seconds before they notice.
func TestFleetMeetsUnknownRival(t *testing.T) {
	for _, lead := range []time.Duration{6 * time.Second, 8 * time.Second} {
		t.Run(lead.String(), func(t *testing.T) { testUnknownRival(t, lead) })
	}
}

// testUnknownRival begins the fault at lead before a peer's scrape of a serial exporter.
func testUnknownRival(t *testing.T, lead time.Duration) {
	withFleet(t, func(s *injection) {
		w, m := s.w, s.leader
		instance := serialExporters[slices.IndexFunc(serialExporters, func(instance string) bool {
			return w.fleet.requestsFrom(m, instance, time.Now().Add(-time.Minute)) == 0
		})]
		due := time.Now().Truncate(scrapeInterval).Add(2*scrapeInterval + w.fleet.exporters[instance].offset)
		begin := due.Add(-lead)
		time.Sleep(time.Until(begin))
		w.net.SetFirewall(w.flowsFrom(m)...)
		time.Sleep(time.Until(due) + time.Second)
		require.NotZero(w, w.fleet.requestsFrom(m, instance, begin), "the owner must have a rival")
		time.Sleep(time.Minute)
		w.net.SetFirewall()
		w.fleet.declare(begin, singleFault, m)
	})
}

// An island that cannot connect to its peers still answers them, but its scrapes reach the cluster
// only with its merge. Each interval must end up with one sample.
func TestFleetMergesScrapesOfOneWayIsland(t *testing.T) {
	withFleet(t, func(s *injection) {
		for i, d := range []time.Duration{30 * time.Second, 4 * time.Minute} {
			w, m, begin := s.w, s.followers[i], time.Now()
			w.net.SetFirewall(w.flowsFrom(m)...)
			time.Sleep(d)
			require.EqualValues(w, 1, m.running.Load().metric("deucalion_island"))
			w.net.SetFirewall()
			w.fleet.declare(begin, singleFault, m)
			time.Sleep(fleetSettleTime + time.Second)
		}
	})
}

// A slow target returns to a former island while its interim owner still runs a late scrape, and so
// has not begun the current interval.
func TestFleetReturnsSlowTargetToFormerIsland(t *testing.T) {
	withFleet(t, func(s *injection) {
		const instance = "slow/0"
		w := s.w
		m := w.machines[slices.IndexFunc(w.machines, func(m *machine) bool {
			return w.fleet.requestsFrom(m, instance, time.Now().Add(-time.Minute)) > 0
		})]
		due := time.Now().Truncate(time.Minute).Add(2*time.Minute + w.fleet.exporters[instance].offset)
		begin := due.Add(-25 * time.Second)
		time.Sleep(time.Until(begin))
		w.net.Cut(false, w.flowsAround(m)...)
		time.Sleep(time.Until(due) + time.Second)
		require.EqualValues(w, 1, m.running.Load().metric("deucalion_island"))
		require.Equal(w, 1, w.fleet.requestsFrom(m, instance, due))
		w.repair()
		w.fleet.declare(begin, singleFault, m)
	})
}

// A node in island mode evaluates no rules while it stops, so it must not wait for slow exporters.
func TestFleetDoesNotDelayStopOfIsland(t *testing.T) {
	withFleet(t, func(s *injection) {
		begin := time.Now()
		for _, m := range s.followers {
			m.kill(false)
		}
		time.Sleep(90 * time.Second)
		require.EqualValues(s.w, 1, s.leader.running.Load().metric("deucalion_island"))
		stopping := time.Now()
		s.leader.stop()
		require.Less(s.w, time.Since(stopping), 12*time.Second)
		s.w.fleet.declare(begin, arbitrary, nil)
	})
}

// withFleet calls play once the fleet's alerts fire, and checks the guarantees afterward.
func withFleet(t *testing.T, play func(*injection)) {
	inWorld(t, 1, 1, func(w *world) {
		defer w.startFleet(fleetJobs)()
		w.config = "global: {}"
		w.startCluster()
		defer w.stopAll()
		time.Sleep(2 * time.Minute)
		s := &injection{w: w, rng: w.rng(0, 0)}
		s.findLeader()
		play(s)
		w.awaitHealthy()
		time.Sleep(fleetIncidentLength)
		w.compareNodes()
	})
}

// silence drops all packets between m and its peers or the fleet.
func (w *world) silence(m *machine) {
	w.net.Cut(false, append(w.flowsAround(m), simnet.Flow{From: m.id, To: fleetHost}, simnet.Flow{From: fleetHost, To: m.id})...)
}

// requestsFrom counts the requests of m that an exporter has received since the given time.
func (f *fleet) requestsFrom(m *machine, instance string, since time.Time) (n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, r := range f.exporters[instance].requests {
		if r.ip == m.ip && !r.at.Before(since) {
			n++
		}
	}
	return n
}
