// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package balancer

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/peers"
)

// stoppingNode is n0 of a cluster whose other nodes have the given states.
type stoppingNode struct {
	others          []string
	leader, removed bool
}

func (stoppingNode) ID() string       { return "n0" }
func (n stoppingNode) IsLeader() bool { return n.leader }

func (n stoppingNode) Ready() error {
	if n.removed {
		return cluster.ErrStopped
	}
	return cluster.ErrDraining
}

func (n stoppingNode) Nodes(context.Context) (members []peers.Status) {
	for i, state := range append([]string{"stopping"}, n.others...) {
		m := peers.Status{ID: fmt.Sprint("n", i)}
		m.Voter, m.Process.Stopping = state != "nonvoter", state == "stopping"
		if state == "down" {
			m.Err = "connection refused"
		}
		members = append(members, m)
	}
	return members
}

var oneOfThree = stoppingNode{others: []string{"up", "up"}}

// client sends requests to a node. Times are in seconds, relative to the start of the shutdown.
type client struct {
	host, agent string // The default host is that of the load balancer.
	path        string // The default is a write.
	forwarded   bool
	times       []float64
}

// every returns the times of a client that has been sending for a quarter of an hour. One of them
// is at, and none is after end.
func every(interval, at, end float64) (times []float64) {
	first := at - interval*math.Floor((900+at)/interval)
	for i := 0.0; first+i*interval <= end; i++ {
		times = append(times, first+i*interval)
	}
	return times
}

const forever = 100

// checks returns a load balancer's checks, for backends that are spread evenly over the interval.
// The last check that passes is 0.1 s before the shutdown.
func checks(agent string, interval float64, backends int) client {
	return client{agent: agent, path: "/-/ready", times: every(interval/float64(backends), -0.1, forever)}
}

func checksAt(times ...float64) client { return client{path: "/-/ready", times: times} }

// proxied returns the requests of an HTTP balancer, of which the last is at end.
func proxied(interval, end float64) client {
	return client{agent: "Grafana", forwarded: true, times: every(interval, end, end)}
}

// unmarked is like proxied for requests without the header of a proxy.
func unmarked(host string, interval, end float64) client {
	return client{host: host, agent: "vmagent", times: every(interval, end, end)}
}

func (c client) from(host string) client {
	c.host = host
	return c
}

func (c client) request() *http.Request {
	r := httptest.NewRequest(http.MethodGet, cmp.Or(c.path, "/api/v1/write"), http.NoBody)
	r.RemoteAddr = net.JoinHostPort(cmp.Or(c.host, "192.0.2.1"), "40000")
	r.Header.Set("User-Agent", c.agent)
	if c.forwarded {
		r.Header.Set("X-Forwarded-For", "198.51.100.1")
	}
	return r
}

// measureWait returns the seconds for which n waits, and its log. Its checks pass from readyAt until
// the shutdown.
func measureWait(t *testing.T, n stoppingNode, readyAt float64, clients ...client) (seconds float64, log string) {
	synctest.Test(t, func(t *testing.T) {
		var watch Watch
		stoppedAt := time.Now().Add(time.Hour)
		handler := watch.ObserveRequests(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			at := time.Since(stoppedAt).Seconds()
			if r.URL.Path == "/-/ready" {
				watch.ObserveCheck(r, at >= readyAt && at < 0)
			}
		}))
		for _, c := range clients {
			r := c.request()
			for _, at := range c.times {
				timer := time.AfterFunc(time.Hour+time.Duration(at*float64(time.Second)), func() { handler.ServeHTTP(nil, r) })
				defer timer.Stop()
			}
		}
		time.Sleep(time.Until(stoppedAt))
		var out strings.Builder
		watch.Wait(t.Context(), Node{n.ID(), n.IsLeader, n.Ready, n.Nodes}, stoppedAt, slog.New(slog.NewTextHandler(&out, nil)))
		seconds = time.Since(stoppedAt).Seconds()
		log = out.String()
	})
	return seconds, log
}

func TestWaitUntilBalancersStopSending(t *testing.T) {
	const limit, elsewhere, goAgent = 63, "192.0.2.2", "Go-http-client/1.1"
	var (
		direct       = unmarked(elsewhere, 1, forever)
		directNearby = unmarked("", 1, forever)
		grafana      = proxied(1, forever).from(elsewhere) // Its data source proxy sets the header.
		scrapes      = client{agent: "Prometheus", path: "/metrics", times: every(1, 0, forever)}
		command      = client{agent: "Deucalion/1", path: "/api/v1/query", times: every(1, 0, forever)}
		shipped      = checks(shippedAgent, 1, 2) // With TLS, where it checks least often.
	)
	for name, test := range map[string]struct {
		clients []client
		want    float64
	}{
		// No load balancer.
		"no clients":             {},
		"direct clients":         {[]client{direct, grafana, scrapes}, 0},
		"a command or nginx":     {[]client{checks("Deucalion/1", 1, 1), proxied(1, -0.1), direct}, 0},
		"a container's probe":    {[]client{checks("Wget", 5, 1).from("::1"), direct}, 0},
		"the Blackbox exporter":  {[]client{checks("Blackbox-Exporter/0.28", 15, 1), direct}, 0},
		"a monitor every minute": {[]client{checks("monitor", 60, 1), direct}, 0},
		"one poll":               {[]client{checksAt(-1), directNearby}, 0},
		"a script":               {[]client{checksAt(-50, -21, -13, -1), directNearby}, 0},
		"a former balancer":      {[]client{checksAt(-60, -50, -40), proxied(15, -40)}, 0},

		// The requests show when the load balancer has noticed.
		"HAProxy's defaults":         {[]client{checks("", 2, 1), proxied(0.25, 5.9)}, 9},
		"five failures":              {[]client{checks("", 2, 1), proxied(0.25, 9.9)}, 15},
		"two backends":               {[]client{checks("", 10, 2), proxied(0.25, 29.9)}, 45},
		"a busy and a quiet backend": {[]client{checks("", 10, 2), proxied(0.25, 24.9), proxied(60, 29)}, 43.5},
		"eight checkers":             {[]client{checks("ELB", 30, 8), proxied(0.25, 59.9)}, limit},
		"twelve backends":            {[]client{checks("", 4, 12), unmarked("", 0.25, 11.9)}, 18},
		"a slow beside a fast one":   {[]client{checks("", 1, 1), checks("", 10, 1).from(elsewhere), proxied(1, 29.9).from(elsewhere)}, 45},
		"a TCP balancer":             {[]client{checks("", 2, 2), unmarked("", 0.25, 5.9)}, 9},
		"kept client addresses":      {[]client{checks("ELB", 10, 4), unmarked(elsewhere, 0.25, 19.9)}, 30},
		"after one check":            {[]client{checksAt(-20, 10), proxied(0.25, 9.9)}, 15},
		"a fallback to this node":    {[]client{shipped, proxied(1, forever)}, limit},

		// Silence proves little, so the checks decide.
		"no requests":                   {[]client{checks("", 10, 1)}, 33},
		"with jitter":                   {[]client{checksAt(-61, -32, -2, 29, 58)}, limit},
		"a write every 15 s":            {[]client{checks("", 10, 2), proxied(45, -20)}, limit},
		"a query a minute":              {[]client{checks("", 2, 2), proxied(180, -170)}, 24},
		"a first request":               {[]client{checks("", 2, 2), {forwarded: true, times: []float64{-1}}}, 24},
		"rare requests long ago":        {[]client{checks("", 2, 1), proxied(60, -700), {forwarded: true, times: every(1, 5.9, 5.9)[250:]}}, 9},
		"a balancer that ends":          {[]client{checksAt(-21, -11, -1), proxied(15, -1)}, 22},
		"Caddy's file":                  {[]client{checks(goAgent, 0.5, 5), proxied(45, -20)}, 3.5},
		"Traefik's file":                {[]client{checks(goAgent, 0.5, 2), proxied(45, -20)}, 6},
		"HAProxy's file":                {[]client{shipped, proxied(0.25, 0.9)}, 4.5},
		"HAProxy's file, rare requests": {[]client{shipped, proxied(45, -20)}, 4.5},

		// Direct clients beside a load balancer.
		"beside an HTTP balancer":    {[]client{checks("", 2, 1), proxied(0.25, 5.9), direct, directNearby, grafana}, 9},
		"beside a TCP balancer":      {[]client{checks("", 2, 1), unmarked("", 0.25, 5.9), direct, scrapes, command}, 9},
		"beside an idle HAProxy":     {[]client{shipped, direct, directNearby}, 4.5},
		"beside a kubelet":           {[]client{checks("kube-probe/1.34", 1, 1), direct, directNearby, grafana}, 6},
		"beside an unknown checker":  {[]client{checks("", 1, 1), direct}, 24},
		"that check for themselves":  {[]client{checks("vmagent", 0.5, 1), directNearby}, 12},
		"that check through HAProxy": {[]client{shipped, {agent: "monitor", path: "/-/ready", forwarded: true, times: every(15, -1, 0)}}, 4.5},
	} {
		t.Run(name, func(t *testing.T) {
			seconds, log := measureWait(t, oneOfThree, -1000, test.clients...)
			require.InDelta(t, test.want, seconds, 0.01, log)
			switch test.want {
			case 0:
				require.Empty(t, log)
			case limit:
				require.Regexp(t, `Serving requests until .* balancer=192.0.2.1 .*\n.*because the time limit is reached`, log)
			default:
				require.Regexp(t, `Serving requests until .* reason=".*\n.*have stopped sending`, log)
			}
		})
	}
}

func TestWaitOnlyIfItHelps(t *testing.T) {
	balancer := []client{checks("", 2, 1), proxied(1, forever)}
	seconds, _ := measureWait(t, oneOfThree, 0, balancer...)
	require.Zero(t, seconds, "the node has never been ready")
	for _, test := range []struct {
		node stoppingNode
		why  string
	}{
		{stoppingNode{leader: true}, "no quorum"},
		{stoppingNode{others: []string{"up"}}, "no quorum"},
		{stoppingNode{others: []string{"up", "down"}}, "no quorum"},
		{stoppingNode{others: []string{"stopping", "stopping"}}, "no quorum"},
		{stoppingNode{others: []string{"nonvoter", "nonvoter"}}, "no quorum"},
		{stoppingNode{others: oneOfThree.others, leader: true}, "still the leader"},
		{stoppingNode{others: oneOfThree.others, removed: true}, "was removed"},
	} {
		seconds, log := measureWait(t, test.node, -1000, balancer...)
		require.Zero(t, seconds, "%+v", test.node)
		require.Contains(t, log, test.why)
	}
	seconds, _ = measureWait(t, stoppingNode{others: []string{"up", "up", "up", "stopping"}}, -1000, balancer...)
	require.Positive(t, seconds)
}

// A script that has once seen the node ready, and now polls until the restart is over.
func TestOldCheckMakesNoBalancer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var watch Watch
		watch.ObserveCheck(client{}.request(), true)
		time.Sleep(time.Minute)
		stoppedAt := time.Now()
		for range 5 {
			watch.ObserveCheck(client{}.request(), false)
			time.Sleep(time.Second)
			_, found := watch.awaited(stoppedAt)
			require.False(t, found)
		}
	})
}

func TestCheckersAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var watch Watch
		for i := range 2 * maxCheckerHosts {
			watch.ObserveCheck(client{host: "a", agent: fmt.Sprint(i)}.request(), true)
			watch.ObserveCheck(client{host: fmt.Sprint(i)}.request(), true)
		}
		require.Len(t, watch.checkers, maxCheckerHosts)
		require.Len(t, watch.checkers["a"], maxHostCheckers)
		time.Sleep(time.Minute)
		watch.ObserveCheck(client{}.request(), true)
		require.Len(t, watch.checkers, 1)
	})
}
