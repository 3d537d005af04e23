// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package hapair

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
)

const (
	// faultLength ends a fault before a cluster reports the machine as down, which takes a minute.
	faultLength      = 45 * time.Second
	quorumLossLength = 70 * time.Second
	// flapLength ends a fault just after the machine has become an island.
	flapLength = islandAfter + 5*time.Second
	// islandAfter is the default of --cluster.island-after.
	islandAfter = 15 * time.Second
	// silenceTimeout is the time after which the targets of a silent node move.
	silenceTimeout = 5 * time.Second
)

type fault struct {
	name string
	// inject causes the fault, and returns after the recovery. The leader is the first machine.
	inject func(*testing.T, *deployment, []machine) disruption
	// hitsSite adds the targets of siteJob.
	hitsSite bool
}

var faults = []fault{
	{name: "none", inject: func(*testing.T, *deployment, []machine) disruption { return disruption{} }},
	{name: "rolling restart", inject: restartAll},
	{name: "leader killed", inject: killLeader},
	{name: "leader frozen", inject: freezeLeader},
	{name: "leader cut off from peers", inject: partitionLeader},
	{name: "leader unplugged", inject: unplugLeader(faultLength)},
	{name: "leader briefly unplugged", inject: unplugLeader(flapLength)},
	{name: "two nodes down", inject: killAllButOne},
	{name: "rack failure", inject: failRack, hitsSite: true},
	{name: "site split", inject: splitSites, hitsSite: true},
}

// A disruption records what a fault did, from which the invariants' exceptions follow.
type disruption struct {
	// stopped has the time in which each affected machine went out of service.
	stopped map[machine]span
	// isolated has the time in which a machine ran without a quorum.
	isolated map[machine]span
	// unplugged is the IP address of the machine that lost its whole network, if any.
	unplugged string
	// split is the IP address of the machine that reached only the targets of siteJob, if any.
	split string
	// siteDown is the time in which the targets of siteJob were down.
	siteDown span
	// detection is how long the others wait before they take over.
	detection  time.Duration
	quorumLost bool
}

// timed runs action, and returns when it ran.
func timed(t *testing.T, action func() error) span {
	start := time.Now()
	require.NoError(t, action())
	return span{start, time.Now()}
}

func restartAll(t *testing.T, _ *deployment, machines []machine) disruption {
	stopped := map[machine]span{}
	for _, m := range machines {
		stopped[m] = timed(t, m.Stop)
		require.NoError(t, m.Start())
		harness.WaitReady(t, m.Server)
		time.Sleep(10 * time.Second)
	}
	return disruption{stopped: stopped}
}

// interrupt applies a fault to m for the given time.
func interrupt(t *testing.T, m machine, length time.Duration, begin, end func() error) disruption {
	stop := timed(t, begin)
	time.Sleep(length)
	require.NoError(t, end())
	harness.WaitReady(t, m.Server)
	return disruption{stopped: map[machine]span{m: stop}}
}

func killLeader(t *testing.T, _ *deployment, machines []machine) disruption {
	m := machines[0]
	return interrupt(t, m, faultLength, m.Kill, func() error { return m.Start() })
}

func freezeLeader(t *testing.T, _ *deployment, machines []machine) disruption {
	m := machines[0]
	d := interrupt(t, m, faultLength, m.Pause, m.Resume)
	d.detection = silenceTimeout
	return d
}

// partitionLeader leaves the targets and Alertmanagers reachable.
func partitionLeader(t *testing.T, _ *deployment, machines []machine) disruption {
	m := machines[0]
	drop := func() (err error) {
		for _, peer := range machines[1:] {
			err = errors.Join(err, m.dropHost(peer.host.Addr))
		}
		return err
	}
	return isolate(t, m, faultLength, drop, func() error { return m.host.Filter("-F") })
}

// splitSites leaves the leader with the targets of siteJob and its own Alertmanager. The other
// machines keep all else.
func splitSites(t *testing.T, setup *deployment, machines []machine) disruption {
	m := machines[0]
	drop := func() error {
		err := errors.Join(m.dropHost(setup.central.Addr), m.dropPort(setup.fleet.addr))
		for _, peer := range machines[1:] {
			err = errors.Join(err, m.dropHost(peer.host.Addr), peer.dropPort(setup.fleet.siteAddr))
		}
		return err
	}
	d := isolate(t, m, faultLength, drop, func() (err error) {
		for _, each := range machines {
			err = errors.Join(err, each.host.Filter("-F"))
		}
		return err
	})
	d.split = m.host.Addr
	return d
}

func (m machine) dropHost(ip string) error {
	return errors.Join(m.host.Filter("-A", "INPUT", "-s", ip, "-j", "DROP"), m.host.Filter("-A", "OUTPUT", "-d", ip, "-j", "DROP"))
}

func (m machine) dropPort(addr string) error {
	ip, port, _ := strings.Cut(addr, ":")
	return m.host.Filter("-A", "OUTPUT", "-p", "tcp", "-d", ip, "--dport", port, "-j", "DROP")
}

func unplugLeader(length time.Duration) func(*testing.T, *deployment, []machine) disruption {
	return func(t *testing.T, _ *deployment, machines []machine) disruption {
		m := machines[0]
		d := isolate(t, m, length, m.host.Unplug, m.host.Plug)
		d.unplugged = m.host.Addr
		return d
	}
}

func isolate(t *testing.T, m machine, length time.Duration, begin, end func() error) disruption {
	d := interrupt(t, m, length, begin, end)
	awaitEndOfIsland(t, m)
	d.detection = silenceTimeout
	d.isolated = map[machine]span{m: {d.stopped[m].start, time.Now()}}
	return d
}

func killAllButOne(t *testing.T, _ *deployment, machines []machine) disruption {
	victims, survivor := machines[:len(machines)-1], machines[len(machines)-1]
	d := disruption{stopped: map[machine]span{}, detection: islandAfter, quorumLost: true}
	start := time.Now()
	for _, m := range victims {
		d.stopped[m] = timed(t, m.Kill)
	}
	time.Sleep(quorumLossLength)
	for _, m := range victims {
		require.NoError(t, m.Start())
	}
	for _, m := range machines {
		harness.WaitReady(t, m.Server)
	}
	awaitEndOfIsland(t, survivor)
	d.isolated = map[machine]span{survivor: {start, time.Now()}}
	return d
}

// failRack takes the targets of siteJob down together with the machines.
func failRack(t *testing.T, setup *deployment, machines []machine) disruption {
	start := time.Now()
	setup.fleet.siteIsDown.Store(true)
	time.AfterFunc(quorumLossLength, func() { setup.fleet.siteIsDown.Store(false) })
	d := killAllButOne(t, setup, machines)
	d.siteDown = span{start, start.Add(quorumLossLength)}
	return d
}

// cannotReach reports whether the fault has cut the machine at ip off from the targets of j.
func (d disruption) cannotReach(ip string, j job) bool {
	onOtherSite := d.split != "" && (ip == d.split) != (j == siteJob)
	return ip == d.unplugged || onOtherSite
}

// awaitEndOfIsland returns at once for Prometheus, which lacks the metric.
func awaitEndOfIsland(t *testing.T, m machine) {
	c := m.Client()
	defer c.Close()
	require.Eventually(t, func() bool {
		metrics, err := c.Metrics(t.Context())
		return err == nil && metrics.Sum("deucalion_island") == 0
	}, time.Minute, time.Second, "%s stays in island mode", m.Name)
}
