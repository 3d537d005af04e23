// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
	"bytes"
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/rules/rulegroups"
)

const (
	full   = rulegroups.FullyHeld
	partly = rulegroups.PartlyHeld
)

func TestHeldAlertsKeepTheirState(t *testing.T) {
	groups := []string{
		// These read the results of a later group, and of each other.
		`{alert: NoRate, expr: 'absent_over_time(doubled[15s]) and on() up', for: 0s}, {record: doubled, expr: 2 * rate1m}`,
		`{record: rate1m, expr: 'sum(rate(requests_total[1m]))'},
		 {alert: Busy, expr: 'rate1m > 5'},
		 {alert: Pending, expr: 'requests_total > 0', for: 5m},
		 {alert: Dropped, expr: 'sum(rate(requests_total[1m])) < 9 or absent(requests_total)'},
		 {alert: Late, expr: 'time() - timestamp(requests_total) > 30'},
		 {record: tick, expr: up}`,
	}
	inOutageHarness(t, groups, func(t *testing.T, h *outageHarness) {
		h.pushed["requests_total"], h.scraped["up"] = perSecond(10), constant(1)
		h.run(2 * time.Minute)
		clear(h.sent) // The rates were incomplete at first.
		before, start := h.active(), time.Now()
		require.Len(t, before, 2)
		want := map[string]rulegroups.Hold{
			"NoRate": partly, "doubled": full, "rate1m": full, "Busy": full, "Pending": full, "Dropped": full, "Late": full,
		}
		requireHeld := func() {
			t.Helper()
			require.Equal(t, want, h.held())
			require.Equal(t, before, h.active())
			for _, metric := range []string{"rate1m", "doubled", "ALERTS", "ALERTS_FOR_STATE"} {
				require.Empty(t, h.recorded(metric, start.Add(pushStep)), metric)
			}
			require.Zero(t, testutil.ToFloat64(h.leader.groupMetrics.EvalFailures.WithLabelValues(groupKey(h.group("gx")))))
		}
		h.loseQuorum()
		h.run(7 * time.Minute)
		requireHeld()
		require.InDelta(t, 87, len(h.recorded("tick", start)[""]), 1)

		h.senderStalled = true
		h.restoreQuorum()
		h.run(time.Minute)
		requireHeld()
		h.failOver()
		h.run(time.Minute)
		requireHeld()

		h.senderStalled = false
		h.run(time.Minute)
		require.Empty(t, h.held())
		for _, v := range h.recorded("doubled", start)[""] {
			require.InDelta(t, 20, v, 0.01)
		}
		require.NotEmpty(t, h.recorded("doubled", time.Now().Add(-2*pushStep)))
		require.True(t, h.firedThroughout("Busy"))
		require.True(t, h.firedThroughout("Pending"))
		require.NotContains(t, h.paged(), "Dropped", "not even its resolution from before the outage")
		for name, messages := range h.sent {
			for _, m := range messages {
				require.False(t, name != "Busy" && name != "Pending" && m.endsAt.After(m.at), "%s fired at %s", name, m.at)
			}
		}
	})
}

// The first leader after an outage may find the backlog complete, while the recorded series are still old.
func TestReaderWaitsForReleasedResults(t *testing.T) {
	reader := `{alert: Gone, expr: 'absent(total)', for: 0s}, {alert: Sparse, expr: 'count_over_time(total[30s]) < 3 and time() > first + 60'}`
	inOutageHarness(t, []string{reader, `{record: total, expr: sum(load)}`, reader}, func(t *testing.T, h *outageHarness) {
		h.pushed["load"] = constant(3)
		h.scraped["first"] = constant(float64(time.Now().Unix()))
		h.run(20 * time.Minute) // Resolved alerts are repeated for 15 minutes.
		clear(h.sent)
		h.loseQuorum()
		h.run(6 * time.Minute)
		h.leader.stop()
		for _, send := range h.backlog {
			send()
		}
		h.backlog = nil
		h.startLeader()
		h.restoreQuorum()
		h.run(time.Minute)
		require.Empty(t, h.paged())
		require.Empty(t, h.held())
	})
}

func TestDeadSenderIsNoticedAfterTheHold(t *testing.T) {
	rules := `{alert: Silent, expr: 'absent_over_time(load[30s])'}, {record: total, expr: 'sum(last_over_time(load[30s]))'}`
	inOutageHarness(t, []string{rules}, func(t *testing.T, h *outageHarness) {
		h.pushed["load"] = constant(3)
		h.run(time.Minute)
		h.loseQuorum()
		h.run(time.Minute)
		h.senderStalled = true
		h.restoreQuorum()
		h.run(time.Minute)
		h.failOver() // This must not restart the wait.
		h.run(50 * time.Second)
		require.Empty(t, h.paged())
		require.Len(t, h.query("total", time.Now()), 1)
		h.run(25 * time.Second)
		require.Equal(t, []string{"Silent"}, h.paged())
		require.Empty(t, h.held())
		require.Empty(t, h.query("total", time.Now()), "the result gets its stale marker")
	})
}

func TestMixedRulesAlertOnScrapedTargetsOnly(t *testing.T) {
	rules := `{alert: Down, expr: up == 0, for: 1m},
		{alert: Joined, expr: '(up == 0) * on(instance) group_left(team) owner_info', for: 1m},
		{alert: Muted, expr: 'up{instance="s1"} == 0 unless on(instance) owner_info'},
		{alert: Missing, expr: 'owner_info unless on(instance) up == 1', for: 1m},
		{alert: Absent, expr: 'absent(up{instance="p1"} == 1) or absent(up{instance="s1"} == 1)', for: 10s},
		{alert: Few, expr: 'count(up) < 5'},
		{alert: Old, expr: 'time() - success_time > 60'},
		{alert: Fresh, expr: 'time() - success_time < 60'},
		{alert: Lag, expr: 'produced_total - consumed_total > 300'},
		{record: copy, expr: up}, {record: total, expr: sum(up)},
		{record: joined, expr: 'up * on(instance) group_left(team) owner_info'},
		{alert: Recorded, expr: joined == 0}`
	inOutageHarness(t, []string{rules}, func(t *testing.T, h *outageHarness) {
		for _, instance := range []string{"s1", "s2", "s3"} {
			h.scraped[`up{instance="`+instance+`"}`] = constant(1)
		}
		h.pushed[`up{instance="p1"}`], h.pushed[`up{instance="p2"}`] = constant(1), constant(1)
		h.pushed[`owner_info{instance="s1",team="a"}`], h.pushed[`owner_info{instance="s2",team="a"}`] = constant(1), constant(1)
		h.scraped[`success_time{instance="s1"}`], h.pushed[`success_time{instance="p1"}`] = perSecond(1), perSecond(1)
		h.scraped["produced_total"], h.pushed["consumed_total"] = perSecond(10), perSecond(10)
		h.run(time.Minute)
		// Two alerts are pending when the outage begins. The pushed target recovers unseen.
		h.scraped[`up{instance="s2"}`], h.pushed[`up{instance="p2"}`] = constant(0), constant(0)
		h.run(20 * time.Second)
		start := time.Now()
		h.pushed[`up{instance="p2"}`] = constant(1)
		h.loseQuorum()
		h.scraped[`up{instance="s1"}`], h.scraped[`success_time{instance="s1"}`] = constant(0), constant(float64(start.Unix()))
		h.run(7 * time.Minute)
		want := []string{
			"Absent", "Down s1", "Down s2", "Fresh p1", "Fresh s1", "Joined s1", "Joined s2", "Missing s1", "Old s1", "Recorded s1", "Recorded s2",
		}
		require.Subset(t, h.paged(), want)
		require.Equal(t, partly, h.held()["Down"])
		require.ElementsMatch(t, []string{"s1", "s2", "s3"}, keys(h.recorded("copy", start.Add(pushStep))))
		require.Empty(t, h.recorded("total", start.Add(pushStep)))

		h.restoreQuorum()
		h.run(time.Minute)
		require.Empty(t, h.held())
		require.ElementsMatch(t, append(want, "Missing s2"), h.paged())
		require.True(t, h.firedThroughout("Fresh p1"))
	})
}

func keys(m map[string][]float64) (out []string) {
	for key := range m {
		out = append(out, key)
	}
	return out
}

// The series in these rules are not in any target's record, and get no samples on the island either.
func TestEndedSeriesHoldNoRule(t *testing.T) {
	rules := `{alert: Container, expr: 'absent_over_time(container_last_seen[1m])'},
		{alert: Agent, expr: 'absent_over_time(agent_load[7m])'},
		{alert: Moved, expr: 'absent_over_time(moved[1m])'},
		{alert: Backup, expr: 'absent_over_time(backup_ok[9m])', for: 1m}`
	inOutageHarness(t, []string{rules}, func(t *testing.T, h *outageHarness) {
		h.scraped["container_last_seen"] = perSecond(1)
		h.pushed["agent_load"], h.pushed["moved"], h.pushed["backup_ok"] = constant(1), constant(1), constant(1)
		h.run(pushStep)
		delete(h.pushed, "backup_ok")
		delete(h.pushed, "moved")
		h.scraped["moved"] = constant(1)
		h.run(8 * time.Minute)
		h.pushed["backup_ok"] = constant(1) // This sender is slow, but alive.
		h.run(pushStep)
		clear(h.pushed)
		h.run(6 * time.Minute)
		clear(h.scraped)
		h.loseQuorum()
		h.run(6 * time.Minute)
		require.Equal(t, []string{"Agent", "Container", "Moved"}, h.paged())
		require.Equal(t, map[string]rulegroups.Hold{"Backup": full}, h.held())
	})
}

func TestHoldIsLoggedWithTheLatestOutage(t *testing.T) {
	inOutageHarness(t, []string{`{alert: Gone, expr: absent(load)}`}, func(t *testing.T, h *outageHarness) {
		h.pushed["load"] = constant(3)
		h.run(time.Minute)
		h.loseQuorum()
		h.restoreQuorum()
		h.run(time.Minute)
		var log bytes.Buffer
		h.ruler.logger = slog.New(slog.NewTextHandler(&log, nil))
		h.loseQuorum()
		h.run(time.Minute)
		h.ruler.logger = slog.New(slog.DiscardHandler)
		h.failOver() // Ends the writes to log.
		require.Contains(t, log.String(), "since="+h.record.Alive.UTC().Format("2006-01-02T15:04:05"))
	})
}

// After more than an hour, the leader forgets the pushed series before their senders return.
func TestHoldOutlastsForgottenSeries(t *testing.T) {
	rules := `{record: total, expr: sum(load)}, {alert: Gone, expr: absent(load)}, {alert: NoTotal, expr: absent(total)}`
	inOutageHarness(t, []string{rules}, func(t *testing.T, h *outageHarness) {
		h.pushed["load"], h.scraped["up"] = constant(3), constant(1)
		h.run(time.Minute)
		h.loseQuorum()
		h.run(70 * time.Minute)
		h.senderStalled = true
		h.restoreQuorum()
		h.run(pushStep)
		forget := entry.EncodeForget(entry.Forget{Before: time.Now().Add(-time.Hour).UnixMilli()})
		_, err := h.log.Propose(t.Context(), forget)
		require.NoError(t, err)
		require.EqualValues(t, 1, h.fsm.SeriesCount())
		h.restart()
		h.run(14 * time.Minute)
		require.Empty(t, h.paged())
		h.run(2 * time.Minute)
		require.Equal(t, []string{"Gone", "NoTotal"}, h.paged())
	})
}
