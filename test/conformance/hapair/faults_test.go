// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package hapair

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
)

const (
	// faultLength ends a fault before a cluster reports the machine as down, which takes a minute.
	faultLength      = 45 * time.Second
	quorumLossLength = 70 * time.Second
	// islandAfter is the default of --cluster.island-after.
	islandAfter = 15 * time.Second
	// silenceTimeout is the time after which the targets of a silent node move.
	silenceTimeout = 5 * time.Second
)

type fault struct {
	name string
	// inject causes the fault, and returns after the recovery. The leader is the first machine.
	inject func(*testing.T, []machine) disruption
}

var faults = []fault{
	{"none", func(*testing.T, []machine) disruption { return disruption{} }},
	{"rolling restart", restartAll},
	{"leader killed", killLeader},
	{"leader frozen", freezeLeader},
	{"leader cut off from peers", partitionLeader},
	{"leader unplugged", unplugLeader},
	{"two nodes down", killAllButOne},
}

// A disruption records what a fault did, from which the invariants' exceptions follow.
type disruption struct {
	// stopped has the time in which each affected machine went out of service.
	stopped map[machine]span
	// isolated has the time in which a machine ran without a quorum.
	isolated map[machine]span
	// unplugged is the IP address of the machine that lost its whole network, if any.
	unplugged string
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

func restartAll(t *testing.T, machines []machine) disruption {
	stopped := map[machine]span{}
	for _, m := range machines {
		stopped[m] = timed(t, m.Stop)
		require.NoError(t, m.Start())
		harness.WaitReady(t, m.Server)
		time.Sleep(10 * time.Second)
	}
	return disruption{stopped: stopped}
}

// interrupt applies a fault to m for faultLength.
func interrupt(t *testing.T, m machine, begin, end func() error) disruption {
	stop := timed(t, begin)
	time.Sleep(faultLength)
	require.NoError(t, end())
	harness.WaitReady(t, m.Server)
	return disruption{stopped: map[machine]span{m: stop}}
}

func killLeader(t *testing.T, machines []machine) disruption {
	m := machines[0]
	return interrupt(t, m, m.Kill, func() error { return m.Start() })
}

func freezeLeader(t *testing.T, machines []machine) disruption {
	m := machines[0]
	d := interrupt(t, m, m.Pause, m.Resume)
	d.detection = silenceTimeout
	return d
}

// partitionLeader leaves the targets and Alertmanagers reachable.
func partitionLeader(t *testing.T, machines []machine) disruption {
	m := machines[0]
	drop := func() error {
		for _, peer := range machines[1:] {
			if err := m.host.Filter("-A", "INPUT", "-s", peer.host.Addr, "-j", "DROP"); err != nil {
				return err
			}
			if err := m.host.Filter("-A", "OUTPUT", "-d", peer.host.Addr, "-j", "DROP"); err != nil {
				return err
			}
		}
		return nil
	}
	return isolate(t, m, drop, func() error { return m.host.Filter("-F") })
}

func unplugLeader(t *testing.T, machines []machine) disruption {
	m := machines[0]
	d := isolate(t, m, m.host.Unplug, m.host.Plug)
	d.unplugged = m.host.Addr
	return d
}

func isolate(t *testing.T, m machine, begin, end func() error) disruption {
	d := interrupt(t, m, begin, end)
	awaitEndOfIsland(t, m)
	d.detection = silenceTimeout
	d.isolated = map[machine]span{m: {d.stopped[m].start, time.Now()}}
	return d
}

func killAllButOne(t *testing.T, machines []machine) disruption {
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

// awaitEndOfIsland returns at once for Prometheus, which lacks the metric.
func awaitEndOfIsland(t *testing.T, m machine) {
	c := m.Client()
	defer c.Close()
	require.Eventually(t, func() bool {
		metrics, err := c.Metrics(t.Context())
		return err == nil && metrics.Sum("deucalion_island") == 0
	}, time.Minute, time.Second, "%s stays in island mode", m.Name)
}
