// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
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

// client checks the readiness at the given times, in seconds relative to the start of the shutdown.
type client struct {
	agent string
	times []float64
}

// every returns the times of a client that has long been checking, and goes on to.
func every(interval, lastPassed float64) (times []float64) {
	for at := lastPassed - 4*interval; at < 100; at += interval {
		times = append(times, at)
	}
	return times
}

// measureWait returns the seconds for which n waits. Its checks pass from readyAt until the shutdown.
func measureWait(t *testing.T, n stoppingNode, readyAt float64, clients ...client) (seconds float64) {
	synctest.Test(t, func(t *testing.T) {
		var checks balancerChecks
		stoppedAt := time.Now().Add(time.Hour)
		for _, c := range clients {
			for port, at := range c.times {
				r := &http.Request{RemoteAddr: fmt.Sprint("192.0.2.1:", port), Header: http.Header{"User-Agent": {c.agent}}}
				check := time.AfterFunc(time.Hour+time.Duration(at*float64(time.Second)), func() { checks.Observe(r, at >= readyAt && at < 0) })
				defer check.Stop()
			}
		}
		time.Sleep(time.Until(stoppedAt))
		checks.Wait(t.Context(), balancedNode{n.ID(), n.IsLeader, n.Ready, n.Nodes}, stoppedAt, slog.New(slog.DiscardHandler))
		seconds = time.Since(stoppedAt).Seconds()
	})
	return seconds
}

func TestWaitFollowsTheChecks(t *testing.T) {
	for name, test := range map[string]struct {
		clients []client
		want    float64
	}{
		"no checks":                {},
		"an old check":             {clients: []client{{times: []float64{-40}}}},
		"a command":                {clients: []client{{agent: "Deucalion/0.9.0", times: every(5, -1)}}},
		"a first check":            {clients: []client{{times: []float64{-1}}}, want: 5},
		"a script":                 {clients: []client{{times: []float64{-50, -21, -1}}}, want: 5},
		"the shipped HAProxy":      {clients: []client{{times: every(0.25, -0.1)}, {times: every(0.5, -0.2)}}, want: 5},
		"the default of HAProxy":   {clients: []client{{times: every(2, -1)}}, want: 8},
		"every 10 s":               {clients: []client{{times: every(10, -4)}}, want: 29},
		"every 30 s":               {clients: []client{{times: every(30, -1)}}, want: 62},
		"with jitter":              {clients: []client{{times: []float64{-61, -32, -2, 29, 58}}}, want: 61},
		"two routes":               {clients: []client{{times: every(30, -1)}, {times: every(30, -3)}}, want: 62},
		"a slow beside a fast one": {clients: []client{{agent: "a", times: every(1, -0.5)}, {agent: "b", times: every(10, -4)}}, want: 29},
		"a balancer that has left": {clients: []client{{times: []float64{-21, -11, -1}}}, want: 10},
		"a monitor every minute":   {clients: []client{{times: every(60, -1)}}, want: 5},
	} {
		t.Run(name, func(t *testing.T) {
			require.InDelta(t, test.want, measureWait(t, oneOfThree, -1000, test.clients...), 0.01)
		})
	}
}

func TestWaitOnlyIfItHelps(t *testing.T) {
	balancer := client{times: every(2, -1)}
	require.Zero(t, measureWait(t, oneOfThree, 0, balancer), "the node has never been ready")
	for _, n := range []stoppingNode{
		{},
		{others: []string{"up"}},
		{others: []string{"up", "down"}},
		{others: []string{"stopping", "stopping"}},
		{others: []string{"nonvoter", "nonvoter"}},
		{others: oneOfThree.others, leader: true},
		{others: oneOfThree.others, removed: true},
	} {
		require.Zero(t, measureWait(t, n, -1000, balancer), "%+v", n)
	}
	require.Positive(t, measureWait(t, stoppingNode{others: []string{"up", "up", "up", "stopping"}}, -1000, balancer))
}

func TestCheckersAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var checks balancerChecks
		observe := func(agent int) {
			checks.Observe(&http.Request{Header: http.Header{"User-Agent": {fmt.Sprint(agent)}}}, true)
		}
		for agent := range 2 * maxCheckers {
			observe(agent)
		}
		require.Len(t, checks.checkers, maxCheckers)
		time.Sleep(time.Minute)
		observe(-1)
		require.Len(t, checks.checkers, 1)
	})
}
