// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

func TestPausedRulesKeepTheirState(t *testing.T) {
	groups := []string{
		// These read the results of a later group, and of each other.
		`{alert: NoRate, expr: 'absent_over_time(doubled[15s]) and on() up', for: 30s}, {record: doubled, expr: doubled < 0 or 2 * rate1m}`,
		`{record: rate1m, expr: 'sum(rate(requests_total[1m]))'},
		 {alert: Busy, expr: 'rate1m > 5'},
		 {alert: Pending, expr: 'requests_total > 0', for: 3m},
		 {alert: Late, expr: 'time() - timestamp(requests_total) > 30'},
		 {record: tick, expr: up}`,
	}
	inOutageHarness(t, groups, func(t *testing.T, h *outageHarness) {
		const retired = `requests_total{instance="retired"}`
		h.pushed["requests_total"], h.scraped["up"] = perSecond(10), constant(1)
		h.pushed[retired] = constant(0)
		h.run(pushStep)
		h.pushed[retired] = constant(math.Float64frombits(value.StaleNaN))
		h.run(pushStep)
		delete(h.pushed, retired)
		h.run(2 * time.Minute)
		before, start := h.active(), time.Now()
		require.Len(t, before, 2)
		requirePaused := func() {
			t.Helper()
			require.Equal(t, []string{"Busy", "Late", "Pending", "rate1m"}, h.paused())
			require.Equal(t, before, h.active())
			for _, metric := range []string{"rate1m", "doubled", "ALERTS", "ALERTS_FOR_STATE"} {
				require.Empty(t, h.recorded(metric, start.Add(pushStep)), metric)
			}
			require.Zero(t, testutil.ToFloat64(h.leader.groupMetrics.EvalFailures.WithLabelValues(groupKey(h.group("gx")))))
		}
		h.loseQuorum()
		h.forgetSent()
		h.run(7 * time.Minute)
		requirePaused()
		require.Empty(t, h.paged())
		require.InDelta(t, 87, len(h.recorded("tick", start)[""]), 1)

		h.restoreQuorum()
		h.run(15 * time.Second)
		h.failOver() // This must not extend the pause.
		h.run(10 * time.Second)
		requirePaused()
		require.Empty(t, h.paged())
		h.run(20 * time.Second)
		require.Empty(t, h.paused())
		require.Equal(t, []string{"Busy", "Pending"}, h.paged())
		require.Len(t, h.query("abs(doubled - 20) < 0.01", time.Now()), 1)
	})
}

// A slot within the pause is evaluated at its end, however long the interval is.
func TestDeadSenderPagesAfterThePause(t *testing.T) {
	rules := `{alert: Silent, expr: 'absent_over_time(load[30s])'}, {record: total, expr: 'sum(last_over_time(load[30s]))'}, {record: tick, expr: up}`
	for _, interval := range []time.Duration{pushStep, time.Minute, 3 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			h := newOutageHarness(t, ruleFileName(t), interval, []string{rules})
			h.pushed["load"], h.scraped["up"] = constant(3), constant(1)
			h.run(3*time.Minute + pushStep)
			clear(h.pushed)
			slot := h.group("g").EvalTimestamp(time.Now().Add(40 * time.Second).UnixNano()).Add(interval)
			h.reboot(time.Until(slot) - 2*time.Second)
			h.run(25 * time.Second)
			require.Empty(t, h.paged())
			h.run(10 * time.Second)
			require.Equal(t, []string{"Silent"}, h.paged(), "interval %s", interval)
			require.Empty(t, h.paused())
			require.Empty(t, h.query("total", time.Now()), "the result gets its stale marker")
			require.Len(t, h.query("time() - timestamp(tick) < 35", time.Now()), 1)
		})
	}
}

func TestIslandAlertsOnScrapedSeriesOnly(t *testing.T) {
	rules := `{alert: Down, expr: up == 0, for: 1m},
		{alert: Joined, expr: '(lag > 0) * on() group_left(team) owner_info', for: 1m},
		{alert: Old, expr: 'time() - success_time > 60'},
		{record: health, expr: 'up{instance="p"}'}, {record: health, expr: 'up{instance="s"}'},
		{alert: Recorded, expr: health == 0, for: 1m},
		{alert: Moved, expr: 'absent_over_time(moved[1m])'}`
	inOutageHarness(t, []string{rules}, func(t *testing.T, h *outageHarness) {
		h.pushed["moved"] = constant(1)
		h.run(pushStep)
		clear(h.pushed)
		h.scraped[`up{instance="s"}`], h.scraped[`owner_info{team="a"}`], h.scraped["moved"] = constant(1), constant(1), constant(1)
		h.scraped[`success_time{instance="s"}`], h.pushed[`success_time{instance="p"}`] = perSecond(1), perSecond(1)
		// Two spikes are pending when the outage begins, and end unseen.
		h.pushed[`up{instance="p"}`], h.pushed["lag"] = constant(0), constant(1)
		h.run(20 * time.Second)
		h.pushed[`up{instance="p"}`], h.pushed["lag"] = constant(1), constant(0)
		h.loseQuorum()
		h.scraped[`up{instance="s"}`], h.scraped[`success_time{instance="s"}`] = constant(0), constant(float64(time.Now().Unix()))
		delete(h.scraped, "moved")
		h.run(3 * time.Minute)
		want := []string{"Down s", "Moved", "Old s", "Recorded s"}
		require.Equal(t, want, h.paged())
		require.Equal(t, []string{"Joined", "health"}, h.paused())
		h.restoreQuorum()
		h.run(time.Minute)
		require.Equal(t, want, h.paged())
	})
}

func TestIslandResumesRuleForNewlyScrapedMetric(t *testing.T) {
	groups := []string{
		`{alert: Errors, expr: errors > 0}, {record: total, expr: sum(errors)}, {alert: Lag, expr: lag > 0}`,
		`{alert: Total, expr: total > 0}`,
	}
	inOutageHarness(t, groups, func(t *testing.T, h *outageHarness) {
		h.pushed[`errors{instance="p"}`], h.pushed["lag"], h.scraped["up"] = constant(0), constant(0), constant(1)
		h.run(time.Minute)
		h.loseQuorum()
		h.run(time.Minute)
		require.Equal(t, []string{"Errors", "Lag", "Total", "total"}, h.paused())
		h.scraped[`errors{instance="s"}`] = constant(1)
		h.run(2 * pushStep)
		require.Equal(t, []string{"Errors s", "Total"}, h.paged())
		require.Equal(t, []string{"Lag"}, h.paused())
	})
}

// slowPastEngine delays the queries of times before the latest slot.
type slowPastEngine struct{ promql.QueryEngine }

func (e slowPastEngine) NewInstantQuery(ctx context.Context, q storage.Queryable, o promql.QueryOpts, text string, at time.Time) (promql.Query, error) {
	if time.Since(at) > time.Minute {
		time.Sleep(2 * time.Second)
	}
	return e.QueryEngine.NewInstantQuery(ctx, q, o, text, at)
}

func TestSlowCheckOfBacklogDelaysNoRule(t *testing.T) {
	rules := `{alert: Mixed, expr: load > 0, for: 5m}, {alert: Down, expr: up == 0}`
	synctest.Test(t, func(t *testing.T) {
		h := newOutageHarness(t, ruleFileName(t), time.Minute, []string{rules})
		h.ruler.opts.Engine = slowPastEngine{h.ruler.opts.Engine}
		h.scraped["load"], h.scraped["up"], h.pushed[`load{instance="p"}`] = constant(0), constant(1), constant(0)
		h.run(2 * time.Minute)
		h.loseQuorum()
		h.pushed[`load{instance="p"}`] = constant(1)
		h.run(5 * time.Minute)
		h.run(time.Until(h.slot("g", 1)) + 40*time.Second)
		h.restoreQuorum()
		// The check ends after the rules of the first slot, so the second one fires the alert.
		h.scraped["up"] = constant(0)
		slot := h.slot("g", 1)
		h.run(time.Until(slot))
		time.Sleep(time.Until(slot) + maxRecheckDelay + 2*time.Second) // The beat takes up to a second.
		require.Equal(t, []string{"Down"}, h.paged())
		h.run(time.Minute + pushStep)
		require.Equal(t, []string{"Down", "Mixed p"}, h.paged())
	})
}

// After more than an hour, the leader forgets the pushed series before their senders return.
func TestPauseCoversForgottenSeries(t *testing.T) {
	rules := `{record: total, expr: sum(load)}, {alert: Gone, expr: absent(load)}, {alert: NoTotal, expr: absent(total)}`
	inOutageHarness(t, []string{rules}, func(t *testing.T, h *outageHarness) {
		h.pushed["load"] = constant(3)
		h.run(time.Minute)
		h.senderStalled = true
		h.reboot(2 * time.Hour)
		h.scraped["up"] = constant(1)
		h.run(pushStep)
		_, err := h.log.Propose(t.Context(), entry.EncodeForget(entry.Forget{Before: time.Now().Add(-time.Hour).UnixMilli()}))
		require.NoError(t, err)
		require.False(t, h.fsm.HasPushedSeries())
		h.failOver()
		h.run(20 * time.Second)
		require.Empty(t, h.paged())
		h.run(10 * time.Second)
		require.Equal(t, []string{"Gone", "NoTotal"}, h.paged())
	})
}

func TestRebootDefersResolutions(t *testing.T) {
	inOutageHarness(t, []string{`{alert: Errors, expr: 'rate(errors_total[30s]) > 0', for: 1m}`}, func(t *testing.T, h *outageHarness) {
		const slow, ended = `errors_total{instance="slow"}`, `errors_total{instance="ended"}`
		h.scraped[slow], h.scraped[ended] = perSecond(1), perSecond(1)
		h.run(80 * time.Second)
		before := h.active()
		clear(h.scraped)
		h.reboot(50 * time.Second)
		h.run(40 * time.Second)
		h.failOver()
		sent := len(h.sent["Errors ended"])
		h.scraped[slow] = perSecond(1)
		h.run(75 * time.Second)
		require.Contains(t, h.active(), before[1])
		require.True(t, h.firedThroughout("Errors ended"))
		require.Len(t, h.sent["Errors ended"], sent, "an alert is sent only while it is true")
		h.run(15 * time.Second)
		require.False(t, h.firedThroughout("Errors ended"))
		h.run(5 * time.Minute)
		require.True(t, h.firedThroughout("Errors slow"))
	})
}

// Once Alertmanager has expired an alert, a spike must not fire it again.
func TestUnresolvedAlertEndsWithItsExpiry(t *testing.T) {
	inOutageHarness(t, []string{`{alert: Lag, expr: lag > 0, for: 1m}`}, func(t *testing.T, h *outageHarness) {
		h.scraped["lag"] = constant(1)
		h.run(2 * time.Minute)
		h.scraped["lag"] = constant(0)
		h.loseQuorum()
		h.forgetSent()
		h.run(5 * time.Minute)
		h.scraped["lag"] = constant(1)
		h.run(30 * time.Second)
		require.Empty(t, h.paged())
	})
}

// The time in which no node scrapes is not evaluated, and does not count toward "for".
func TestDowntimeDoesNotProlongASpike(t *testing.T) {
	for name, down := range map[string]func(h *outageHarness){
		"short reboot": func(h *outageHarness) { h.reboot(25 * time.Second) },
		"reboot":       func(h *outageHarness) { h.reboot(45 * time.Second) },
		"suspension": func(h *outageHarness) {
			h.leader.stop()
			time.Sleep(45 * time.Second)
			h.startLeaderAfterOutage()
		},
	} {
		t.Run(name, func(t *testing.T) {
			inOutageHarness(t, []string{`{alert: Lag, expr: lag > 0, for: 40s}, {record: copy, expr: lag}`}, func(t *testing.T, h *outageHarness) {
				const spike = `lag{instance="spike"}`
				h.scraped[spike], h.scraped[`lag{instance="lasting"}`] = constant(1), constant(1)
				h.run(20 * time.Second)
				stopped := time.Now()
				down(h)
				synctest.Wait()
				require.Empty(t, h.recorded("copy", stopped))
				delete(h.scraped, spike) // Its first scrape is late.
				h.run(10 * time.Second)
				h.scraped[spike] = constant(0)
				h.run(25 * time.Second)
				require.Equal(t, []string{"Lag lasting"}, h.paged())
			})
		})
	}
}

// The backlog decides since when an alert has been true. A mixed rule does not wait for the end of
// the pause.
func TestBacklogDecidesOlderAlerts(t *testing.T) {
	rules := `{alert: Paused, expr: lag > 0, for: 2m}, {alert: Mixed, expr: load > 0, for: 2m}, {alert: Firing, expr: full > 0}`
	inOutageHarness(t, []string{rules}, func(t *testing.T, h *outageHarness) {
		set := func(instance string, v float64) {
			h.pushed[`lag{instance="`+instance+`"}`], h.pushed[`load{instance="`+instance+`"}`] = constant(v), constant(v)
		}
		h.scraped["load"] = constant(0)
		h.pushed[`full{instance="lasting"}`], h.pushed[`full{instance="ended"}`] = constant(1), constant(1)
		set("lasting", 1)
		set("spikes", 1)
		h.run(20 * time.Second)
		h.loseQuorum()
		h.forgetSent()
		h.pushed[`full{instance="ended"}`] = constant(0)
		set("spikes", 0)
		set("new", 1)
		h.run(3 * time.Minute)
		set("spikes", 1)
		h.restoreQuorum()
		h.run(15 * time.Second)
		require.Equal(t, []string{"Mixed lasting", "Mixed new"}, h.paged())
		h.run(25 * time.Second)
		require.Equal(t, []string{"Firing lasting", "Mixed lasting", "Mixed new", "Paused lasting", "Paused new"}, h.paged())
	})
}

func TestEndOfPauseSendsNoFalsePage(t *testing.T) {
	groups := []string{`{record: total, expr: sum(load)}, {alert: Kept, expr: full > 0, keep_firing_for: 1m}`}
	for range 3 {
		groups = append(groups, `{alert: Gone, expr: 'absent_over_time(total[1m])'}`)
	}
	inOutageHarness(t, groups, func(t *testing.T, h *outageHarness) {
		h.pushed["load"], h.pushed["full"] = constant(3), constant(1)
		h.run(time.Minute)
		h.loseQuorum()
		h.forgetSent()
		h.pushed["full"] = constant(0)
		h.run(4 * time.Minute)
		// The recording rule has the last slot of the pause.
		time.Sleep(time.Until(h.slot("g", 1)) + time.Millisecond)
		h.restoreQuorum()
		h.run(45 * time.Second)
		for name, messages := range h.sent {
			for _, m := range messages {
				require.False(t, m.endsAt.After(m.at), "%s was sent as firing", name)
			}
		}
		require.Empty(t, h.paused())
	})
}

func TestSlowReaderKeepsItsSlotInThePause(t *testing.T) {
	// The harness has one interval, so the rules end their group and begin a faster one.
	rules := "{alert: High, expr: 'total > 5'}]}\n- {name: fast, interval: 5s, rules: [{record: total, expr: sum(load)}"
	synctest.Test(t, func(t *testing.T) {
		h := newOutageHarness(t, ruleFileName(t), 3*time.Minute, []string{rules})
		h.pushed["load"] = constant(3)
		h.run(time.Until(h.slot("g", 1)) + 2*pushStep)
		h.pushed["load"] = constant(9)
		h.run(time.Minute)
		h.reboot(time.Until(h.group("g").EvalTimestamp(time.Now().UnixNano()).Add(3*time.Minute)) - 2*time.Second)
		require.Empty(t, h.paged())
		h.run(35 * time.Second)
		require.Equal(t, []string{"High"}, h.paged())
	})
}
