// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
)

// restartIsland replaces the island with one that has only its stored state.
func (h *outageHarness) restartIsland() {
	h.leader.stop()
	h.run(2 * pushStep)
	var err error
	h.leader, err = h.ruler.newTerm(h.t.Context(), TermOptions{IslandMode: true}, h.config)
	require.NoError(h.t, err)
}

// sentAsFiring returns the alerts that Alertmanager has received without a resolution.
func (h *outageHarness) sentAsFiring() (names []string) {
	for _, name := range h.paged() {
		h.mu.Lock()
		for _, m := range h.sent[name] {
			if m.endsAt.After(m.at) {
				names = append(names, name)
				break
			}
		}
		h.mu.Unlock()
	}
	return names
}

func alertRules(exprs ...string) string {
	var all []string
	for i, expr := range exprs {
		all = append(all, fmt.Sprintf("{alert: A%d, expr: '%s'}", i, expr))
	}
	return strings.Join(all, ",")
}

// Nothing changes in the services, so no rule may page or record another value, however long the
// outage lasts, and although the sender returns late.
func TestMixedRulesInventNothing(t *testing.T) {
	readers := alertRules(`total < 100`, `absent(total)`, `absent_over_time(twice[20s])`, `avg_over_time(twice[1m]) < 300`,
		`sum(by_instance) < 100`, `absent(by_instance{instance="p"})`, `count(ALERTS{alertname="Busy"}) < 2`)
	groups := []string{
		alertRules(`sum(rate(requests_total[30s])) < 100`, `sum(rate(errors_total[30s])) / sum(rate(requests_total[30s])) > 0.1`,
			`count(up) < 2`, `absent(up{site="edge"}) or absent(load)`, `load unless on() up{site="edge"}`,
			`sum(requests_total - requests_total offset 1m) < 6000`, `min_over_time(sum(rate(requests_total[30s]))[1m:10s]) < 100`,
			`max(time() - timestamp(load)) > 30`),
		`{record: total, expr: sum(load)}, {record: by_instance, expr: sum by (instance) (load)}, {alert: Busy, expr: load > 0},
		 {record: idle, expr: 'sum(rate(errors_total[30s]))'}`,
		`{record: twice, expr: 2 * total}`, readers, readers,
	}
	for name, during := range map[string]func(*outageHarness){
		"short":   func(h *outageHarness) { h.run(40 * time.Second) },
		"long":    func(h *outageHarness) { h.run(7 * time.Minute) },
		"restart": func(h *outageHarness) { h.run(6 * time.Minute); h.restartIsland(); h.run(time.Minute) },
		"twice": func(h *outageHarness) {
			h.run(time.Minute)
			h.restoreQuorum()
			h.run(10 * time.Second)
			h.loseQuorum()
			h.run(time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inOutageHarness(t, groups, func(t *testing.T, h *outageHarness) {
				h.scraped[`load{instance="s"}`], h.pushed[`load{instance="p"}`] = constant(20), constant(180)
				h.scraped["requests_total"], h.pushed[`requests_total{site="edge"}`] = perSecond(20), perSecond(180)
				h.scraped["errors_total"], h.pushed[`errors_total{site="edge"}`] = perSecond(5), constant(0)
				h.scraped["up"], h.pushed[`up{site="edge"}`] = constant(1), constant(1)
				h.run(3 * time.Minute)
				before, start := h.active(), time.Now()
				require.Len(t, before, 2)
				h.forgetSent()
				h.senderStalled = true
				h.loseQuorum()
				during(h)
				require.Empty(t, h.recorded("idle", start.Add(pushStep)), "the pushed errors may have risen")
				require.NotEmpty(t, h.recorded("by_instance", start.Add(pushStep))["s"])
				h.restoreQuorum()
				h.run(20 * time.Second)
				h.senderStalled = false
				h.run(time.Minute)

				require.Subset(t, []string{"Busy p", "Busy s"}, h.sentAsFiring())
				require.Equal(t, before, h.active())
				want := map[string]map[string]float64{
					"total": {"": 200}, "twice": {"": 400}, "by_instance": {"s": 20, "p": 180}, "ALERTS": {"s": 1, "p": 1},
				}
				for metric, byInstance := range want {
					require.Len(t, h.query("time() - timestamp("+metric+") < 10", time.Now()), len(byInstance), metric)
					for instance, values := range h.recorded(metric, start) {
						for _, v := range values { // A stale marker is NaN.
							require.InDelta(t, byInstance[instance], v, 0, "%s %s", metric, instance)
						}
					}
				}
			})
		})
	}
}

func TestMixedRulesPageForScrapedSeries(t *testing.T) {
	exprs := []string{
		`up == 0`, `sum(errors) > 5`, `total > 5`, `avg_over_time(total[1m]) > 5`, `excess`, `sum(load) < 190`,
		`failed == 1 or lag > 0`, `up == 0 unless on() maintenance == 1`, `sum(up) / count(up) < 0.9`,
	}
	groups := []string{alertRules(exprs...), `{record: total, expr: sum(errors)}, {record: excess, expr: sum(errors) > 5}`}
	inOutageHarness(t, groups, func(t *testing.T, h *outageHarness) {
		h.scraped["up"], h.scraped["errors"], h.scraped["load"], h.scraped["failed"] = constant(1), constant(0), constant(20), constant(0)
		h.pushed[`up{site="edge"}`], h.pushed[`errors{site="edge"}`], h.pushed[`load{site="edge"}`] = constant(1), constant(3), constant(180)
		h.pushed["lag"], h.pushed["maintenance"] = constant(0), constant(0)
		h.run(2 * time.Minute)
		h.loseQuorum()
		h.run(6 * time.Minute)
		require.Empty(t, h.paged())
		h.scraped["up"], h.scraped["errors"], h.scraped["load"], h.scraped["failed"] = constant(0), constant(100), constant(0), constant(1)
		h.run(3 * pushStep)
		require.Len(t, h.paged(), len(exprs), "%v", h.paged())
		before := h.active()
		h.run(5 * time.Minute)
		h.restoreQuorum()
		h.run(3 * time.Minute)
		require.Equal(t, before, h.active())
		for _, name := range h.paged() {
			require.True(t, h.firedThroughout(name), name)
		}
	})
}

// Between the dips, the sum is below the threshold only without the pushed series.
func TestTwoShortDipsDoNotAddUpToFor(t *testing.T) {
	inOutageHarness(t, []string{`{alert: Low, expr: sum(load) < 10, for: 40s}`}, func(t *testing.T, h *outageHarness) {
		h.scraped[`load{site="here"}`], h.pushed["load"] = constant(7), constant(5)
		h.run(time.Minute)
		h.loseQuorum()
		for range 2 {
			h.scraped[`load{site="here"}`] = constant(7)
			h.run(time.Minute)
			h.scraped[`load{site="here"}`] = constant(0)
			h.run(15 * time.Second)
			require.Len(t, h.active(), 1)
		}
		require.Empty(t, h.paged())
		h.run(time.Minute)
		require.Equal(t, []string{"Low"}, h.paged())
	})
}

// If the other nodes have exited, nobody else can know whether these alerts are still true.
func TestIslandRenewsHeldAlerts(t *testing.T) {
	groups := []string{
		`{alert: Paused, expr: lag > 0}, {alert: Mixed, expr: load > 100}, {alert: Sum, expr: sum(load) > 100},
		 {alert: Kept, expr: load > 100, keep_firing_for: 1m}, {alert: Low, expr: sum(load) < 500},
		 {alert: Pending, expr: load > 100, for: 5m}, {record: total, expr: sum(load)}`,
		`{alert: Recorded, expr: total > 100}`,
	}
	inOutageHarness(t, groups, func(t *testing.T, h *outageHarness) {
		h.scraped[`load{site="here"}`], h.pushed["load"], h.pushed["lag"] = constant(20), constant(180), constant(1)
		h.run(time.Minute)
		before, firing := h.active(), []string{"Kept", "Low", "Mixed", "Paused", "Recorded", "Sum"}
		h.peersExited.Store(true)
		h.loseQuorum()
		h.run(6 * time.Minute)
		h.restartIsland()
		h.run(6 * time.Minute)
		require.Equal(t, firing, h.paged())
		require.Equal(t, before, h.active())
		h.restoreQuorum()
		h.run(2 * pushStep)
		require.Contains(t, h.paged(), "Pending")
		h.run(5 * time.Minute)
		for _, name := range firing {
			require.True(t, h.firedThroughout(name), name)
		}
	})
}

// The cluster may have resolved any alert that pushed series can end.
func TestCutOffIslandRenewsOnlyProvenAlerts(t *testing.T) {
	rules := `{alert: Paused, expr: lag > 0}, {alert: Mixed, expr: load > 100}, {alert: Low, expr: sum(load) < 500},
		{record: total, expr: sum(load)}, {alert: LowRecord, expr: total < 500},
		{alert: High, expr: sum(load) > 5}, {alert: Lowest, expr: min(load) < 50}, {alert: Scraped, expr: load == 20}`
	inOutageHarness(t, []string{rules}, func(t *testing.T, h *outageHarness) {
		h.scraped[`load{site="here"}`], h.pushed["load"], h.pushed["lag"] = constant(20), constant(180), constant(1)
		h.run(time.Minute)
		h.loseQuorum()
		h.run(pushStep)
		h.forgetSent()
		h.run(5 * time.Minute)
		proven := []string{"High", "Lowest", "Scraped"}
		require.Equal(t, proven, h.paged())
		h.peersExited.Store(true) // The other alerts have expired by now.
		h.run(2 * time.Minute)
		require.Subset(t, append(proven, "Low", "LowRecord"), h.paged())

		h.leader.stop()
		h.ruler.offerIslandReport(h.leader)
		for id := range h.ruler.islandReport.Load().Alerts {
			require.NotContains(t, id, "Mixed", "the leader must not continue an undecided alert")
		}
		h.startLeaderAfterOutage()
	})
}

// A sender that is still behind must not look like a problem that has lasted throughout the outage.
func TestLateSenderDoesNotSkipFor(t *testing.T) {
	rules := `{alert: Gone, expr: 'absent_over_time(lag[30s])', for: 2m}, {alert: Low, expr: 'sum(rate(requests_total[30s])) < 100', for: 2m}`
	inOutageHarness(t, []string{rules}, func(t *testing.T, h *outageHarness) {
		h.scraped["requests_total"], h.pushed[`requests_total{site="edge"}`], h.pushed["lag"] = perSecond(20), perSecond(180), constant(0)
		h.run(time.Minute)
		h.senderStalled = true
		h.loseQuorum()
		h.run(5 * time.Minute)
		h.restoreQuorum()
		h.run(90 * time.Second)
		require.Len(t, h.active(), 2)
		require.Empty(t, h.paged())
	})
}

type countingEngine struct {
	promql.QueryEngine
	mu     sync.Mutex // Protects counts.
	counts map[string]int
}

func (e *countingEngine) NewInstantQuery(ctx context.Context, q storage.Queryable, o promql.QueryOpts, text string, at time.Time) (promql.Query, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.counts[text]++
	return e.QueryEngine.NewInstantQuery(ctx, q, o, text, at)
}

func TestOnlyMixedRulesAreEvaluatedTwice(t *testing.T) {
	inOutageHarness(t, []string{alertRules(`up == 0`, `load == 0`, `lag == 0`)}, func(t *testing.T, h *outageHarness) {
		h.scraped["up"], h.scraped["load"], h.pushed[`load{site="edge"}`], h.pushed["lag"] = constant(1), constant(1), constant(1), constant(1)
		h.run(time.Minute)
		h.loseQuorum()
		h.run(pushStep)
		h.leader.stop()
		engine := &countingEngine{QueryEngine: h.ruler.opts.Engine, counts: map[string]int{}}
		h.ruler.opts.Engine = engine
		var err error
		h.leader, err = h.ruler.newTerm(t.Context(), TermOptions{IslandMode: true, HasCurrentSamples: true, StalledAt: time.Now()}, h.config)
		require.NoError(t, err)
		h.run(time.Minute)
		engine.mu.Lock()
		defer engine.mu.Unlock()
		require.Equal(t, map[string]int{"up == 0": 12, "load == 0": 24}, engine.counts)
	})
}
