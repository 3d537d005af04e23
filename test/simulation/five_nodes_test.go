// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

const (
	// fiveInterval is the scrape and evaluation interval. It is short, so that gaps show precisely.
	fiveInterval = 3 * time.Second
	// fiveRules have one alert per target, which fires after troubleFor.
	fiveRules = `
groups:
- name: five
  rules:
  - {alert: Trouble, expr: trouble == 1, for: 12s}
`
	troubleFor = 12 * time.Second

	// takeoverTime is the time within which the targets of an unreachable node move.
	takeoverTime = 7 * time.Second
	// islandTime is the time within which a node without a quorum scrapes all targets.
	islandTime = islandAfter + 2*time.Second
)

// fiveNodes is a scenario with five nodes, in the environment of TestGrayFailures.
type fiveNodes struct {
	*grayRun
	leader    *machine
	followers []*machine
	start     time.Time
	owners    map[string]string // IP address of each target's scraper before the faults
	// downtime is how long each target may go unscraped, in addition to its interval.
	downtime map[string]time.Duration
	fired    time.Time // when all alerts had been delivered
}

// playFiveNodes runs each scenario on a healthy cluster. The faults that a scenario leaves behind
// are then repaired, and the invariants are checked for the whole time.
func playFiveNodes(t *testing.T, scenarios map[string]func(*fiveNodes)) {
	for name, play := range scenarios {
		t.Run(name, func(t *testing.T) {
			for seed := range seedsForLongRuns(t, grayRunCost) {
				inWorld(t, seed, 1, func(w *world) {
					w.withGrayCluster(grayCluster{5, fiveInterval, fiveRules}, func(g *grayRun) { g.runScenario(play) })
				})
			}
		})
	}
}

func (g *grayRun) runScenario(play func(*fiveNodes)) {
	s := &injection{w: g.world, rng: g.rng(0, 0)}
	time.Sleep(20*time.Second + upTo(s.rng, fiveInterval))
	s.findLeader()
	f := &fiveNodes{
		grayRun: g, leader: s.leader, followers: s.followers, start: time.Now(),
		owners: g.services.scrapers(), downtime: map[string]time.Duration{},
	}
	require.Len(f, f.owners, grayTargets)
	f.Logf("%s: leader %s", f.start.Format(time.TimeOnly), f.leader.id)
	play(f)
	f.Logf("repair at %s", f.offset(time.Now()))
	f.repair()
	f.awaitProgress()
	f.awaitOriginalOwners()
	time.Sleep(time.Until(f.repairedAt.Add(45 * time.Second))) // The merge waits for the slowest scrape.
	time.Sleep(5 * fiveInterval)
	end := time.Now()
	time.Sleep(time.Second) // The last scrapes must commit.
	stored := f.compareNodes()
	f.checkScrapes(stored, end)
	f.checkAlertsKeptFiring(stored, end)
	f.checkOneAlertState(stored)
	f.checkStaleAlerts(stored, end)
}

// allowDowntime lets the targets of the machines go unscraped for d.
func (f *fiveNodes) allowDowntime(d time.Duration, machines ...*machine) {
	current := f.services.scrapers()
	for target, original := range f.owners {
		if slices.ContainsFunc(machines, func(m *machine) bool { return m.ip == original || m.ip == current[target] }) {
			f.downtime[target] = max(f.downtime[target], d)
		}
	}
}

// loseQuorum kills all nodes but the first two, and waits until both evaluate rules as islands.
func (f *fiveNodes) loseQuorum() {
	f.allowDowntime(takeoverTime, f.machines[2:]...)
	for _, m := range f.machines[2:] {
		m.kill(false)
	}
	f.awaitIslands(2)
}

func (f *fiveNodes) awaitIslands(want int) {
	time.Sleep(islandTime + fiveInterval)
	require.EqualValues(f, want, f.sum("deucalion_island"), "islands")
}

// splitIntoZones makes a 2+2+1 partition.
func (f *fiveNodes) splitIntoZones() [][]*machine {
	zones := slices.Collect(slices.Chunk(f.machines, 2))
	f.net.Cut(false, append(f.flowsAround(zones[0]...), f.flowsAround(zones[1]...)...)...)
	return zones
}

func towards(s service, m *machine) simnet.Flow { return simnet.Flow{From: m.id, To: string(s)} }

// TestFiveNodeGrayFailures combines faults that leave a quorum.
func TestFiveNodeGrayFailures(t *testing.T) {
	playFiveNodes(t, map[string]func(*fiveNodes){
		"second fault soon after the first": func(f *fiveNodes) {
			f.allowDowntime(takeoverTime, f.followers[:2]...)
			f.net.Cut(false, f.flowsAround(f.followers[:2]...)...)
			time.Sleep(30 * time.Second)
			f.repair()
			f.awaitHealthy()
			time.Sleep(4 * time.Second)
			f.allowDowntime(takeoverTime, f.followers[2])
			f.net.Cut(false, both(f.leader, f.followers[2])...)
			time.Sleep(takeoverTime)
			f.raiseAlerts()
		},
		"one node cannot scrape and the leader dies": func(f *fiveNodes) {
			// A target of the leader can move to the faulty node first.
			f.allowDowntime(takeoverTime+fiveInterval, f.followers[0], f.leader)
			f.services.revokeCredentials(scrapeTargets, f.followers[0])
			time.Sleep(takeoverTime + 2*fiveInterval)
			f.leader.kill(false)
			time.Sleep(takeoverTime)
			f.raiseAlerts()
		},
		"shared slowdown": func(f *fiveNodes) {
			f.raiseAlerts()
			moves := f.targetMoves()
			starve(f.rng(1, 0), 20*time.Second, f.machines...)
			for _, m := range f.machines {
				m.writeLatency.Store(int64(slowestFsync))
			}
			time.Sleep(20 * time.Second)
			f.repair()
			for _, m := range f.machines {
				m.pauseDisk(takeoverTime + time.Second)
			}
			time.Sleep(20 * time.Second)
			require.Equal(f, moves, f.targetMoves(), "target moves")
		},
	})
}

// TestFiveNodeOutages requires that without a quorum, alerting is no worse than on the survivors of
// an HA pair.
func TestFiveNodeOutages(t *testing.T) {
	playFiveNodes(t, map[string]func(*fiveNodes){
		"a survivor cannot scrape": func(f *fiveNodes) {
			f.allowDowntime(islandTime, f.machines[0])
			f.net.SetFirewall(towards(scrapeTargets, f.machines[0]))
			time.Sleep(takeoverTime + 3*fiveInterval)
			f.loseQuorum()
			f.raiseAlerts()
		},
		"a survivor reaches the targets late": func(f *fiveNodes) {
			f.allowDowntime(islandTime, f.machines[0])
			f.services.revokeCredentials(scrapeTargets, f.machines[0])
			time.Sleep(takeoverTime + 3*fiveInterval)
			f.loseQuorum()
			f.raiseAlerts()
			f.services.restoreCredentials()
			time.Sleep(2 * fiveInterval)
		},
		"a survivor cannot notify": func(f *fiveNodes) {
			f.net.SetFirewall(towards(alertmanager, f.machines[0]))
			f.loseQuorum()
			f.raiseAlerts()
		},
		"a survivor stops while alerts are pending": func(f *fiveNodes) {
			f.loseQuorum()
			f.background.Go(func() {
				time.Sleep(troubleFor)
				f.machines[0].stop()
			})
			f.raiseAlerts()
			f.background.Wait()
		},
		"the survivors reload": func(f *fiveNodes) {
			f.loseQuorum()
			for _, m := range f.machines[:2] {
				f.reloadRules(m, fiveRules+"  - {alert: Added, expr: vector(1)}\n")
			}
			f.raiseAlerts()
			require.Len(f, f.services.notified("Added", false), 1, "the added alert")
		},
		"2+2+1 partition": func(f *fiveNodes) {
			f.raiseAlerts()
			f.splitIntoZones()
			f.awaitIslands(5)
			time.Sleep(3 * fiveInterval)
		},
		"2+2+1 partition with zonal targets": func(f *fiveNodes) {
			f.allowDowntime(islandTime, f.machines...)
			f.services.confineToZones(f.splitIntoZones()...)
			f.awaitIslands(5)
			f.raiseAlerts()
		},
	})
}
