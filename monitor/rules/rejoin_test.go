// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/monitor/appender"
)

// rejoinHarness adds an island with its own samples and rule state. Both sides notify the same
// Alertmanager.
type rejoinHarness struct {
	*outageHarness
	island *outageHarness
	peers  *fakeCluster
}

func inRejoinHarness(t *testing.T, interval time.Duration, rules string, test func(*testing.T, rejoinHarness)) {
	synctest.Test(t, func(t *testing.T) {
		file := ruleFileName(t)
		h := rejoinHarness{
			outageHarness: newOutageHarness(t, file, interval, []string{rules}),
			island:        newOutageHarness(t, file, interval, []string{rules}),
			peers:         newFakeCluster("n1", "n2"),
		}
		h.island.ruler.opts.Transport = h.outageHarness
		h.island.ruler.publishIslandReports(h.peers.nodes[1].components())
		h.leader.stop()
		h.ruler.opts.Peers, h.ruler.peers = h.peers.nodes[0].components(), h.peers.nodes[0].components()
		h.startLeader()
		test(t, h)
	})
}

// copyRuleState gives one side the alerts and the positions of the other.
func copyRuleState(from, to *outageHarness) {
	o := entry.WriteOptions{Values: kv.Rules.Snapshot(from.fsm)}
	require.NoError(to.t, (&term{ruler: to.ruler, ctx: to.t.Context()}).fencedAppender(to.t.Context(), appender.Params{Claim: o}).Commit())
}

// startIsland starts island mode from the replicated rule state.
func (h rejoinHarness) startIsland() {
	h.island.leader.stop()
	copyRuleState(h.outageHarness, h.island)
	var err error
	h.island.leader, err = h.island.ruler.newTerm(h.t.Context(), TermOptions{IslandMode: true, HasCurrentSamples: true, StalledAt: time.Now()}, h.island.config)
	require.NoError(h.t, err)
}

// rejoin ends island mode, and offers the island's alerts.
func (h rejoinHarness) rejoin() {
	h.island.leader.stop()
	h.peers.update(func() { h.island.ruler.offerIslandReport(h.island.leader) })
	h.island.startLeader() // For the cleanup of the harness.
	h.island.leader.retire(h.island.leader.rules.RuleGroups())
}

// resolutions returns the distinct ends with which Alertmanager has received an alert as resolved.
func (h *outageHarness) resolutions(name string) map[int64]bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	ends := map[int64]bool{}
	for _, m := range h.sent[name] {
		if !m.endsAt.After(m.at) {
			ends[m.endsAt.UnixMilli()] = true
		}
	}
	return ends
}

// An island fires an alert again, and fails before the quorum returns.
func TestResolutionFromBeforeOutageIsNotRepeated(t *testing.T) {
	inRejoinHarness(t, pushStep, `{alert: Bad, expr: bad == 1, for: 20s}`, func(t *testing.T, h rejoinHarness) {
		h.scraped["bad"] = constant(1)
		h.run(time.Minute)
		h.scraped["bad"] = constant(0)
		h.run(time.Minute)
		require.Len(t, h.resolutions("Bad"), 1)
		h.leader.stop()
		clear(h.sent)

		h.island.scraped["bad"] = constant(1)
		h.startIsland()
		h.island.run(45 * time.Second)
		h.island.leader.retire(h.island.leader.rules.RuleGroups())
		h.startLeaderAfterOutage()
		h.scraped["bad"] = constant(1)
		h.run(5 * time.Minute)
		require.True(t, h.firedThroughout("Bad"))
	})
}

// A resolution from the last moment before an outage is not repeated, because an island may have fired
// the alert again. An older alert that ends on an island is resolved by the leader.
func TestResolutionsAroundOutage(t *testing.T) {
	inOutageHarness(t, []string{`{alert: Bad, expr: bad == 1}`}, func(t *testing.T, h *outageHarness) {
		h.scraped[`bad{instance="before"}`], h.scraped[`bad{instance="during"}`] = constant(1), constant(1)
		h.run(time.Minute)
		h.scraped[`bad{instance="before"}`] = constant(0)
		h.run(pushStep)
		h.loseQuorum()
		h.scraped[`bad{instance="during"}`] = constant(0)
		clear(h.sent)
		h.run(time.Minute)
		require.Empty(t, h.paged())
		h.restoreQuorum()
		h.run(settleTime + 2*pushStep)
		require.Empty(t, h.resolutions("Bad before"))
		require.Len(t, h.resolutions("Bad during"), 1)
	})
}

func TestResolutionKeepsItsEndAfterRejoin(t *testing.T) {
	for name, endsOnIsland := range map[string]bool{"resolved by the island": true, "resolved by the leader": false} {
		t.Run(name, func(t *testing.T) {
			inRejoinHarness(t, pushStep, `{alert: Bad, expr: bad == 1}`, func(t *testing.T, h rejoinHarness) {
				h.run(time.Minute)
				h.leader.stop()
				h.startIsland()
				h.island.scraped["bad"] = constant(1)
				h.island.run(time.Minute)
				if endsOnIsland {
					h.island.scraped["bad"] = constant(0)
					h.island.run(time.Minute)
				}
				h.rejoin()
				copyRuleState(h.island, h.outageHarness)
				h.startLeaderAfterOutage()
				h.run(3 * time.Minute)
				require.Len(t, h.resolutions("Bad"), 1)
			})
		})
	}
}

// A node was cut off with a target that only it reached. The leader sees that target after the return.
func TestIslandAlertsSurviveFailureAfterRejoin(t *testing.T) {
	const rules = `{alert: Bad, expr: bad == 1, for: 30m}`
	restartIsland := func(h rejoinHarness) { h.peers.update(func() { h.island.ruler.islandReport.Store(nil) }) }
	changeLeader := func(h rejoinHarness) { h.failOver() }
	for name, tc := range map[string]struct {
		interval, after time.Duration
		failure         func(rejoinHarness)
	}{
		"restart of the island":               {15 * time.Second, pushStep, restartIsland},
		"leader change":                       {15 * time.Second, pushStep, changeLeader},
		"leader change before the first slot": {2 * time.Minute, 90 * time.Second, changeLeader},
	} {
		t.Run(name, func(t *testing.T) {
			inRejoinHarness(t, tc.interval, rules, func(t *testing.T, h rejoinHarness) {
				h.startIsland()
				h.island.scraped[`bad{instance="true"}`], h.island.scraped[`bad{instance="false"}`] = constant(1), constant(1)
				h.island.run(35 * time.Minute)
				h.island.run(time.Until(h.slot("g", 1)) + pushStep)
				h.rejoin()
				h.scraped[`bad{instance="true"}`] = constant(1)
				h.run(tc.after)
				tc.failure(h)
				h.run(tc.interval + time.Minute)
				require.NotEmpty(t, h.resolutions("Bad false"))
				h.run(10 * time.Minute)
				require.True(t, h.firedThroughout("Bad true"))
			})
		})
	}
}
