// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"fmt"
	"os"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// scope is the set of nodes that a gray fault affects. Its value completes the name of a phase.
type scope string

const (
	onLeader   scope = " on the leader"
	onFollower scope = " on a follower"
	onAll      scope = " on all nodes"
	onCluster  scope = "" // The fault chooses its own nodes.
)

var (
	oneNode  = []scope{onLeader, onFollower}
	oneOrAll = []scope{onLeader, onFollower, onAll}
)

// grayFault is a way in which a node is half broken, together with its expected effects.
type grayFault struct {
	name   string
	scopes []scope
	// inject breaks m. It is called once for each affected node, and grayRun.repair undoes it.
	inject func(p *phase, m *machine)

	// blocks is the service that the node cannot use. If no node can use it, it gets no data.
	blocks service
	// reason is the degraded condition that the node must report, if any.
	reason health.Reason
	// unfit is true if a leader with this fault must hand over.
	unfit bool
	// network is true if the fault is between nodes, so that both ends may report it.
	network bool
	// seamless is true if scrapes get no time to recover.
	seamless bool
}

// noFault is the first phase of the runs that have it.
var noFault = grayFault{name: "no fault", scopes: []scope{onCluster}, inject: func(*phase, *machine) {}, seamless: true}

var grayFaults = []grayFault{
	wrongCredentials(scrapeTargets, health.CannotScrape),
	wrongCredentials(alertmanager, health.CannotNotify),
	wrongCredentials(remoteStore, health.CannotRemoteWrite),
	firewall(scrapeTargets, health.CannotScrape),
	firewall(alertmanager, health.CannotNotify),
	firewall(remoteStore, health.CannotRemoteWrite),
	{
		name: "missing ca_file", scopes: oneNode, reason: health.CannotScrape,
		inject: func(p *phase, m *machine) {
			m.stop() // After a reload, the scrape pool would keep its old client.
			p.setups[m].missingCA = true
			m.start()
		},
	},
	{
		name: "no targets discovered", scopes: oneNode, reason: health.DiscoveryDiffers,
		inject: func(p *phase, m *machine) { require.NoError(p, os.WriteFile(noTargetsFile(m), nil, 0o644)) },
	},
	{
		name: "no Alertmanager discovered", scopes: oneOrAll, blocks: alertmanager, reason: health.CannotNotify,
		inject: func(p *phase, m *machine) { require.NoError(p, os.WriteFile(noAlertmanagersFile(m), nil, 0o644)) },
	},
	{
		name: "missing rules", scopes: oneNode, reason: health.RulesDiffer,
		inject: func(p *phase, m *machine) { p.reloadRules(m, "groups: []") },
	},
	{
		name: "different rules", scopes: oneNode, reason: health.RulesDiffer,
		inject: func(p *phase, m *machine) {
			p.reloadRules(m, "groups: [{name: gray, rules: [{record: tick, expr: time()}]}]")
		},
	},
	{
		name: "missing remote_write section", scopes: oneNode, reason: health.RemoteWriteDiffers,
		inject: func(p *phase, m *machine) {
			p.setups[m].noRemoteWrite = true
			p.reload(m)
		},
	},
	{name: "rolling rules reload", scopes: []scope{onCluster}, inject: (*phase).rollOutRules, seamless: true},
	{
		name: "slow fsync", scopes: oneOrAll, reason: health.SlowFsync, unfit: true,
		inject: func(p *phase, m *machine) {
			latency := time.Second
			if p.scope == onAll {
				latency = slowestFsync
			}
			m.writeLatency.Store(int64(latency))
		},
	},
	{
		name: "no bucket access", scopes: oneOrAll, reason: health.BucketAccess, unfit: true,
		inject: func(_ *phase, m *machine) { m.running.Load().bucketDenied.Store(true) },
	},
	{
		name: "no inbound connections", scopes: oneNode, reason: health.Unreachable, unfit: true, network: true,
		inject: func(p *phase, m *machine) { p.block(p.flowsTo(m)...) },
	},
	{
		name: "no outbound connections", scopes: oneNode, network: true,
		inject: func(p *phase, m *machine) { p.block(p.flowsFrom(m)...) },
	},
	link("cut link", func(p *phase, a, b *machine) { p.net.Cut(p.rng.IntN(3) == 0, both(a, b)...) }),
	link("one-way packet loss", func(p *phase, a, b *machine) { p.net.Cut(false, flow(a, b)) }),
	link("one-way firewall", func(p *phase, a, b *machine) { p.block(flow(a, b)) }),
	{name: "kill -9", scopes: oneNode, seamless: true, inject: (*phase).killDuringScrape},
}

// killDuringScrape kills m right after any node has requested a target, before it can have committed.
func (p *phase) killDuringScrape(m *machine) {
	requests := func() (n int) {
		p.services.mu.Lock()
		defer p.services.mu.Unlock()
		for _, times := range p.services.scrapes {
			n += len(times)
		}
		return n
	}
	for before := requests(); requests() == before; {
		time.Sleep(maxScrapeDelay)
	}
	m.kill(false)
}

func wrongCredentials(s service, reason health.Reason) grayFault {
	return grayFault{
		name: "wrong credentials for the " + string(s), scopes: oneOrAll, blocks: s, reason: reason, unfit: s == remoteStore,
		inject: func(p *phase, m *machine) { p.services.revokeCredentials(s, m) },
	}
}

func firewall(s service, reason health.Reason) grayFault {
	return grayFault{
		name: "firewall towards the " + string(s), scopes: oneOrAll, blocks: s, reason: reason, unfit: s == remoteStore,
		inject: func(p *phase, m *machine) { p.block(simnet.Flow{From: m.id, To: string(s)}) },
	}
}

// link returns a fault of the link between the affected node and a follower, in a random direction.
// Only the other nodes count as healthy, because either end may lose contact with the leader.
func link(name string, breakLink func(p *phase, from, to *machine)) grayFault {
	return grayFault{name: name, scopes: oneNode, network: true, inject: func(p *phase, m *machine) {
		from, to := m, p.healthy[0]
		p.healthy = p.healthy[1:]
		if p.rng.IntN(2) == 0 {
			from, to = to, from
		}
		p.nodes = fmt.Sprintf("from %s to %s", from.id, to.id)
		breakLink(p, from, to)
	}}
}

// block adds flows to the firewall.
func (p *phase) block(flows ...simnet.Flow) {
	p.firewall = append(p.firewall, flows...)
	p.net.SetFirewall(p.firewall...)
}

// rollOutRules adds a rule on one node after another, slowly enough that each of them could cause a
// leadership transfer.
func (p *phase) rollOutRules(*machine) {
	p.rules += fmt.Sprintf("  - {record: added_%d, expr: vector(1)}\n", p.start.Unix())
	p.maxTransfers = 1
	p.nodes = "in the order"
	for i, at := range p.rng.Perm(len(p.machines)) {
		if i > 0 {
			time.Sleep(20*time.Second + upTo(p.rng, 30*time.Second))
		}
		p.nodes += " " + p.machines[at].id
		p.reloadRules(p.machines[at], p.rules)
	}
}
