// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package balancers_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// The longest times that a client may go without a successful response. All but the first have room
// for a busy machine, and all but the last are below clientTimeout.
const (
	// The leader hands over before it stops.
	handOver = 500 * time.Millisecond
	// A node measures its disk every second, and a read does not wait for entries that do not fit.
	afterDiskCheck = 5 * time.Second
	// The fault is noticed at once, or after an election timeout.
	promptly = 12 * time.Second
	// A request waits for up to 10 s on a node that has lost its quorum.
	afterQuorumWait = 20 * time.Second
	// Nothing tells the client that its node is gone.
	afterTimeout = clientTimeout + promptly
)

// observation is how long the clients are watched while a fault lasts. It exceeds the time after
// which a node that is cut off refuses requests at once.
const observation = 12 * time.Second

type fault struct {
	name  string
	short bool // Whether the fault also runs with -short.
	// follower is set if the fault hits a follower instead of the leader.
	follower bool
	// unnoticed is set if no query may fail behind HAProxy, Caddy and Traefik.
	unnoticed bool
	bounds    [frontEnds]time.Duration
	// run injects the fault, waits for the clients, and restores the cluster.
	run func(s *site, t *testing.T, victim *local.Server)
}

func forAll(bound time.Duration) [frontEnds]time.Duration {
	return [frontEnds]time.Duration{bound, bound, bound, bound, bound, bound}
}

// whileSilent has the bounds for a node that does not respond. Only HAProxy ends the requests on it.
func whileSilent() [frontEnds]time.Duration {
	bounds := forAll(afterTimeout)
	bounds[viaHAProxy] = promptly
	return bounds
}

var faults = []fault{
	{name: "Process killed", unnoticed: true, bounds: forAll(promptly), run: (*site).kill},
	{name: "Rolling restart", unnoticed: true, bounds: forAll(handOver), run: (*site).restartAll},
	{name: "Disk full", bounds: forAll(afterDiskCheck), run: (*site).fillDisk},
	{name: "Cut off from its peers", short: true, bounds: forAll(afterQuorumWait), run: (*site).partition},
	{name: "Follower cut off", follower: true, bounds: forAll(afterQuorumWait), run: (*site).partition},
	{name: "Process frozen", bounds: whileSilent(), run: (*site).freeze},
	{name: "Machine silent", bounds: whileSilent(), run: (*site).silence},
	{name: "Machines replaced", bounds: forAll(promptly), run: (*site).replaceAll},
}

// TestFaults injects each fault, and prints a table for test/bench/README.md.
// It does not run in parallel, because it measures time.
func TestFaults(t *testing.T) {
	s := startSite(t)
	table := "| Fault | " + strings.Join(frontEndNames[:], " | ") + " |\n|---|" + strings.Repeat("--:|", frontEnds) + "\n"
	for _, f := range faults {
		if testing.Short() && !f.short {
			continue
		}
		t.Run(f.name, func(t *testing.T) { table += s.measure(t, f) })
	}
	t.Log("Seconds without a successful query / write:\n" + table)
	s.finish(t)
}

// measure runs f, checks its bounds, and returns its row of the table.
func (s *site) measure(t *testing.T, f fault) (row string) {
	victim := harness.Leader(t, s.cluster)
	if f.follower {
		victim = s.cluster.Followers(victim)[0]
	}
	s.gatherOn(t, victim)
	for _, u := range s.users() {
		_, err := u.takeOutage()
		require.NoError(t, err, u.name)
	}
	f.run(s, t, victim)
	harness.Start(t, s.cluster)
	restored := time.Now()
	s.awaitUsers(t, "the clients to be served", func(u *user) error { return u.checkServed(restored, "") })

	row = "| " + f.name
	for via, bound := range f.bounds {
		if s.dashboards[via] == nil {
			row += " | not run"
			continue
		}
		var gaps []any
		for _, u := range []*user{s.dashboards[via], s.senders[via], s.exporters[via]} {
			if u == nil {
				continue
			}
			o, err := u.takeOutage()
			t.Logf("%s: %d failed requests, %.1f s without a success", u.name, o.failed, o.gap.Seconds())
			if u == s.dashboards[viaHAProxy] {
				t.Logf("%s, through HAProxy: %d failed queries, longest wait %.2f s", f.name, o.failed, o.wait.Seconds())
			}
			if f.unnoticed && (u == s.dashboards[viaHAProxy] || u == s.dashboards[viaCaddy] || u == s.dashboards[viaTraefik]) {
				assert.Zero(t, o.failed, "failed queries of %s", u.name)
			}
			assert.NoError(t, err, u.name)
			assert.LessOrEqual(t, o.gap, bound, u.name)
			gaps = append(gaps, o.gap.Seconds())
		}
		row += fmt.Sprintf(" | %.1f / %.1f", gaps[:2]...)
	}
	return row + " |\n"
}

// observe keeps a fault of n in place until the users have left n, and have had time to return.
func (s *site) observe(t *testing.T, n *local.Server) {
	t.Helper()
	// HAProxy avoids a node on which another client's request waits, so single queries can miss n.
	const panels = 30
	var refresh sync.WaitGroup
	defer refresh.Wait()
	for range panels {
		refresh.Go(func() { s.dashboards[viaHAProxy].query(t.Context()) })
	}
	s.awaitServedWithout(t, n)
	later := time.Now().Add(observation)
	s.awaitUsers(t, "the clients to stay away from "+n.Name, func(u *user) error { return u.checkServed(later, n.Name) })
}

func (s *site) kill(t *testing.T, n *local.Server) {
	require.NoError(t, n.Kill())
	s.observe(t, n)
}

func (s *site) restartAll(t *testing.T, _ *local.Server) {
	for _, n := range s.cluster.Nodes {
		s.gatherOn(t, n)
		require.NoError(t, n.Stop())
		harness.Start(t, s.cluster)
		s.gatherOn(t, n) // As the manual's script does, let the balancers see that n is ready.
	}
}

func (s *site) fillDisk(t *testing.T, n *local.Server) {
	filler, err := os.Create(filepath.Join(n.Dir, "other-program.log"))
	require.NoError(t, err)
	defer func() { assert.NoError(t, errors.Join(filler.Close(), os.Remove(filler.Name()))) }()
	for block := make([]byte, 1<<20); err == nil; {
		_, err = filler.Write(block)
	}
	require.ErrorIs(t, err, syscall.ENOSPC)
	cl := n.Client()
	defer cl.Close()
	harness.Await(t, time.Minute, n.Name+" to report its disk", func(ctx context.Context) error {
		resp, err := cl.Do(ctx, http.MethodGet, "/-/ready", nil, nil)
		if err == nil && resp.Status == http.StatusOK {
			err = errors.New("it is ready")
		}
		return err
	})
	s.observe(t, n)
}

func (s *site) partition(t *testing.T, n *local.Server) {
	defer func() { assert.NoError(t, s.hosts[n].Filter("-F")) }()
	for _, peer := range s.cluster.Followers(n) {
		require.NoError(t, s.hosts[n].Filter("-A", "INPUT", "-s", s.hosts[peer].Addr, "-j", "DROP"))
		require.NoError(t, s.hosts[n].Filter("-A", "OUTPUT", "-d", s.hosts[peer].Addr, "-j", "DROP"))
	}
	s.observe(t, n)
	// The node would serve these reads, so a balancer must not fall back to it.
	for _, u := range []*user{s.dashboards[viaCaddy], s.dashboards[viaTraefik]} {
		if u == nil {
			continue
		}
		for range 10 {
			resp, err := u.cl.At(client.Local).Get(t.Context(), "/api/v1/query", url.Values{"query": {"up"}})
			require.NoError(t, err, u.name)
			assert.NotEqual(t, n.Name, resp.Header.Get("X-Deucalion-Node"), u.name)
		}
	}
}

func (s *site) freeze(t *testing.T, n *local.Server) {
	require.NoError(t, n.Pause())
	defer func() { assert.NoError(t, n.Resume()) }()
	s.observe(t, n)
}

// silence drops packets instead of unplugging the machine, because a failed ARP request would tell
// the clients that it is gone. Clients behind a router get no such signal.
func (s *site) silence(t *testing.T, n *local.Server) {
	defer func() { assert.NoError(t, s.hosts[n].Filter("-F")) }()
	require.NoError(t, s.hosts[n].Filter("-A", "INPUT", "-j", "DROP"))
	require.NoError(t, s.hosts[n].Filter("-A", "OUTPUT", "-j", "DROP"))
	s.observe(t, n)
}

// replaceAll replaces one machine after another, with a new address and an empty disk. A balancer
// that keeps the old addresses ends up with no node.
func (s *site) replaceAll(t *testing.T, _ *local.Server) {
	for i, old := range slices.Clone(s.cluster.Nodes) {
		s.gatherOn(t, old)
		require.NoError(t, old.Kill())
		s.awaitServedWithout(t, old)
		s.cluster.Nodes[i], s.spares.Nodes[i] = s.spares.Nodes[i], old
		s.publishAddresses()
		harness.Start(t, s.cluster)
		require.NoError(t, s.nginx.Reload()) // As "Replace a node" in the manual says.
		s.gatherOn(t, s.cluster.Nodes[i])
	}
}
