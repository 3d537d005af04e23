// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/rules"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// Alerts keep their labels, annotations and times across a failover, however their labels are
// templated.
func TestFailoverPreservesAlerts(t *testing.T) {
	s := newFailoverHarness(t, `
groups:
- name: g
  labels: {of: group, alertname: ByGroup}
  rules:
  - {alert: Plain, expr: x > 0, for: 150m, annotations: {text: "x is {{ $value }}"}}
  - {alert: Plain, expr: x > 0, for: 1h}
  - {alert: Plain, expr: x > 0, for: 1h, labels: {severity: page}}
  - {alert: Named, expr: x > 0, labels: {alertname: other, alertstate: mine}}
  - {alert: OnAlerts, expr: 'ALERTS{alertname="Named"} == 1', for: 2h}
  - {alert: OnState, expr: 'ALERTS_FOR_STATE{alertname="Named"} > 0', for: 2h}
  - {alert: Valued, expr: x > 0, labels: {value: "{{ $value }}"}, keep_firing_for: 1d}
  - {alert: Asked, expr: x > 0, labels: {team: '{{ with query "info" }}{{ (index . 0).Labels.team }}{{ end }}'}, keep_firing_for: 1d}
  - {alert: Emptied, expr: x > 0, labels: {i: "", gone: "{{ $labels.no }}", dc: "{{ $externalLabels.dc }}"}}
  - {alert: Infinite, expr: x / 0 > 0}
  - {alert: Cut, expr: x > 0, labels: {city: '{{ slice "Zürich" 0 2 }}'}}
  - {alert: Ended, expr: x < 5}
  - {alert: Pending, expr: x > 4, for: 1d}
- name: other
  query_offset: 2m
  rules:
  - {alert: Plain, expr: x > 0, for: 150m}
  - {alert: Held, expr: x < 5, keep_firing_for: 1d, annotations: {text: "x was {{ $value }}"}}
`)
	s.write(`info{team="db"}`, -3, 1)
	for n := -3; n <= 0; n++ {
		for _, i := range []string{"1", "2"} {
			s.write(`x{i="`+i+`"}`, n, float64(n+5))
		}
		s.evaluate("g", n)
		s.evaluate("other", n)
	}
	want := s.alerts()
	states := map[rules.AlertState]int{}
	kept := 0
	for _, a := range want {
		states[a.State]++
		if !a.KeepFiringSince.IsZero() {
			kept++
		}
	}
	require.NotZero(t, states[rules.StateInactive], "the test needs resolved alerts")
	require.NotZero(t, states[rules.StatePending])
	require.Greater(t, states[rules.StateFiring], 20)
	require.GreaterOrEqual(t, kept, 8, "the test needs alerts whose templates now expand differently")
	s.failOver()
	require.Equal(t, describe(want), describe(s.alerts()))

	s.write(`x{i="1"}`, 1, 5)
	s.write(`x{i="2"}`, 1, 5)
	s.evaluate("g", 1)
	s.evaluate("other", 1)
	for _, a := range s.alerts() {
		require.True(t, slices.ContainsFunc(want, func(b rules.Alert) bool {
			return labels.Equal(a.Labels, b.Labels) && a.ActiveAt.Equal(b.ActiveAt) && a.FiredAt.Equal(b.FiredAt)
		}), "alert was recreated: %v", a)
	}
	require.Zero(t, testutil.ToFloat64(s.ruler.metrics.failures))
}

// An edge server remote-writes the results of its own rules under the same metric names. A new
// leader must not mark those series stale.
func TestFailoverKeepsSeriesOfOtherWriters(t *testing.T) {
	s := newFailoverHarness(t, `
  - {record: "job:x:sum", expr: sum by (job) (x)}
  - {alert: Down, expr: x == 1}
`)
	s.write(`x{job="a"}`, 0, 1)
	s.write(`x{job="b"}`, 0, 1)
	s.evaluate("g", 0)
	mine := []string{`{__name__="job:x:sum", job="a"}`, `{__name__="job:x:sum", job="b"}`}
	require.Equal(t, mine, s.live(`{__name__="job:x:sum"}`, 0))

	// Later, an edge server writes its own series. It has also taken over job b from this cluster.
	edge := []string{`job:x:sum{edge="e",job="a"}`, `job:x:sum{job="b"}`, `ALERTS{alertname="Down",alertstate="firing",edge="e"}`}
	for _, series := range edge {
		s.write(series, 1, 7)
	}
	s.failOver()
	s.evaluate("g", 1) // x has no samples anymore.
	require.Equal(t, []string{`{__name__="job:x:sum", edge="e", job="a"}`, `{__name__="job:x:sum", job="b"}`}, s.live(`{__name__="job:x:sum"}`, 1))
	require.Equal(t, []string{`{__name__="ALERTS", alertname="Down", alertstate="firing", edge="e"}`}, s.live("ALERTS", 1))
	require.Empty(t, s.live("ALERTS_FOR_STATE", 1))
}

// gatedGroup has a rule, half, that produces a series only while the series gate exists. It
// reads a range of the first rule, so the two are committed separately.
const gatedGroup = `
  - {record: whole, expr: vector(1)}
  - {record: half, expr: 'gate == last_over_time(whole[5m])'}
  - {alert: Held, expr: vector(1)}
`

// The leader crashes between two rules, and the second rule stops producing its series at that
// moment. The next leader must mark the series stale.
func TestFailoverDuringEvaluation(t *testing.T) {
	s := newFailoverHarness(t, gatedGroup)
	s.write("gate", -1, 1)
	s.evaluate("g", -1)
	s.crashAfter(1)
	s.evaluate("g", 0)
	s.failOver()
	require.Equal(t, []string{`{__name__="half"}`}, s.live("last_over_time(half[2h])", 0))
	s.evaluate("g", 1)
	require.Empty(t, s.live("last_over_time(half[59m])", 1))
	require.True(t, s.isStale("half", 1))
	require.False(t, s.isStale("whole", 1))
	require.False(t, s.isStale("ALERTS", 1))
}

// Some rules fail in the new leader's first evaluation. Their series must not be marked stale until
// a successful evaluation shows that they are gone.
func TestFailoverWithFailingRules(t *testing.T) { synctest.Test(t, testFailoverWithFailingRules) }

func testFailoverWithFailingRules(t *testing.T) {
	s := newFailoverHarness(t, `
  - {record: whole, expr: vector(1)}
  - {record: half, expr: 'gate == on () last_over_time(whole[5m])'} # Fails if whole has several series.
  - {alert: Held, expr: vector(1)}
  - {alert: Twin, expr: 'label_replace(vector(1), "of", "one", "", "")'}
  - {alert: Twin, expr: 'label_replace(count(last_over_time(ALERTS[5m])), "of", "two", "", "")'}
`)
	s.write("gate", 0, 1)
	s.evaluate("g", 0)
	before := describe(s.alerts())
	s.failOver()
	s.write("gate", 1, 2)
	s.write(`whole{of="other"}`, 1, 1)
	s.commits.Store(0)
	s.failCommits(func(commit int64) bool { return commit == 3 }) // The second rule named Twin.
	s.evaluate("g", 1)
	require.Len(t, s.fsm.Owned(ownerName(groupKey(s.group("g"))), s.slot("g", 1).UnixMilli()), 1+2, "want the series half and the two series of the second rule named Twin")
	s.failCommits(nil)
	s.evaluate("g", 2)
	require.True(t, s.isStale("half", 2))
	require.Len(t, s.live(`ALERTS{alertname="Twin"}`, 2), 2)
	require.Equal(t, before, describe(s.alerts()))
}

// A reload changes and removes rules, either before the failover or before the new leader's first
// evaluation.
func TestFailoverWithChangedRules(t *testing.T) {
	changed := `
  - {record: new, expr: vector(2)}
  - {record: whole, expr: vector(3)}
  - {alert: Held, expr: vector(4)}
`
	for name, reload := range map[string]func(*failoverHarness){
		"loaded before": func(s *failoverHarness) { s.configure(changed); s.failOver() },
		"loaded after": func(s *failoverHarness) {
			s.failOver()
			s.configure(changed)
			require.NoError(t, s.leader.apply(s.config))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newFailoverHarness(t, gatedGroup+"  - {alert: Removed, expr: vector(1)}\n")
			s.write("gate", 0, 1)
			s.evaluate("g", 0)
			reload(s)
			require.Len(t, s.alerts(), 1)
			s.evaluate("g", 1)
			require.True(t, s.isStale("half", 1))
			require.False(t, s.isStale("whole", 1))
			require.Equal(t, []string{`{__name__="ALERTS", alertname="Held", alertstate="firing"}`}, s.live("ALERTS", 1))
			require.Equal(t, s.slot("g", 0), s.alerts()[0].ActiveAt)
			require.NoError(t, s.leader.cleanUp(t.Context(), map[string]removal{}, time.Now()))
			require.Len(t, storedAlerts.IDs(s.fsm), 1, "only the alerts of Held should remain")
		})
	}
}

// The state of removed rules is also deleted through an appendable that has no Put method.
func TestCleanupWithPlainAppendable(t *testing.T) {
	s := newFailoverHarness(t, "  - {alert: Removed, expr: vector(1)}\n")
	s.ruler.opts.Appendable = struct{ promstorage.AppendableV2 }{s.ruler.opts.Appendable}
	s.evaluate("g", 0)
	require.Len(t, storedAlerts.IDs(s.fsm), 1)
	s.configure("  - {record: other, expr: vector(1)}\n")
	s.failOver()
	require.NoError(t, s.leader.cleanUp(t.Context(), map[string]removal{}, time.Now()))
	require.Empty(t, storedAlerts.IDs(s.fsm))
}

// An island has no quorum, so a commit to the log would wait in vain.
func TestTermWritesToItsOwnAppendable(t *testing.T) {
	s := newFailoverHarness(t, "  - {alert: Held, expr: vector(1)}\n")
	s.leader.stop()
	local := testnode.NewSolo(t)
	own := appender.New(appender.Options{FSM: local.FSM, Clock: testnode.Lone("n1"), Proposer: local})
	var err error
	s.leader, err = s.ruler.newTerm(t.Context(), TermOptions{Appendable: own}, s.config)
	require.NoError(t, err)
	s.leader.catchUps.Wait()
	s.evaluate("g", 0)

	owner := ownerName(groupKey(s.group("g")))
	require.Len(t, storedAlerts.IDs(local.FSM), 1)
	require.NotEmpty(t, local.FSM.Owned(owner, math.MaxInt64))
	require.Empty(t, storedAlerts.IDs(s.fsm))
	require.Empty(t, s.fsm.Owned(owner, math.MaxInt64))
}

// A group is renamed around a failover. Its alerts continue, and the series that only the old group
// wrote are marked stale later.
func TestFailoverWithRenamedGroup(t *testing.T) {
	s := newFailoverHarness(t, gatedGroup)
	s.write("gate", 0, 1)
	s.evaluate("g", 0)
	before, slot := describe(s.alerts()), s.slot("g", 0)
	owned := func(key string) int { return len(s.fsm.Owned(ownerName(key), math.MaxInt64)) }
	former := groupKey(s.group("g"))
	s.configure("groups:\n- name: h\n  rules:\n" + gatedGroup)
	s.failOver()
	require.Equal(t, before, describe(s.alerts()))

	h := s.group("h")
	// By then, gate has no samples anymore.
	first := h.EvalTimestamp(slot.UnixNano()).Add(2 * time.Hour)
	s.leader.evaluate(t.Context(), h, first, entry.Schedule{})
	removedAt := map[string]removal{}
	for _, hours := range []time.Duration{0, 1} {
		require.NoError(t, s.leader.cleanUp(t.Context(), removedAt, first.Add(hours*time.Hour)))
		require.Equal(t, 1, owned(former), "the series half must be kept for two intervals, in case the group was only renamed")
	}
	require.NoError(t, s.leader.cleanUp(t.Context(), removedAt, first.Add(2*time.Hour)))
	require.Zero(t, owned(former))
	require.Len(t, s.fsm.Values(""), 2, "want only the position of h and the alerts of Held")
	require.Equal(t, 3, owned(groupKey(h)))
	s.failOver()
	require.Len(t, s.alerts(), len(before))
}

// A node that leads again continues from the node that led in between, even if their rule files have
// different paths.
func TestFailoverWithOtherPaths(t *testing.T) { synctest.Test(t, testFailoverWithOtherPaths) }

func testFailoverWithOtherPaths(t *testing.T) {
	now := time.Now()
	rule := fmt.Sprintf("  - {alert: High, expr: vector(time()) >= %d / 1000}\n", now.UnixMilli())
	s := newFailoverHarness(t, rule)
	s.evaluate("g", 0)
	first := s.file

	s.file = filepath.Join(t.TempDir(), "rules.yml")
	s.configure(rule)
	s.failOver()
	time.Sleep(time.Hour)
	before := describe(s.alerts())
	require.Len(t, before, 1)

	s.file = first
	s.configure(rule)
	s.failOver()
	require.Equal(t, before, describe(s.alerts()))
}

// An alert that was resolved in a leader's last evaluation is restored, so that the next leader can
// send the resolution.
func TestFailoverRestoresResolvedAlerts(t *testing.T) {
	s := newFailoverHarness(t, "  - {alert: Over, expr: x == 1}\n")
	s.write("x", -1, 1)
	s.evaluate("g", -1)
	s.write("x", 0, 0)
	s.evaluate("g", 0)
	s.failOver()
	require.Len(t, s.alerts(), 1)
	require.Equal(t, s.slot("g", 0), s.alerts()[0].ResolvedAt)
	require.Empty(t, s.leader.rules.AlertingRules()[0].ActiveAlerts())
}

// Slots that were missed without a leader are evaluated immediately, each at its own timestamp,
// without waiting for the next slot.
func TestFailoverEvaluatesMissedSlots(t *testing.T) {
	s := newFailoverHarness(t, "groups: [{name: g, interval: 1m, rules: [{record: tick, expr: time()}]}]")
	s.evaluate("g", -1)
	slot := s.slot("g", 0)
	s.failOver()
	require.Equal(t, []string{"{}"}, s.query("count_over_time(tick[90s]) == 2", slot))
	index, _ := s.fsm.Applied()
	s.failOver()
	again, _ := s.fsm.Applied()
	require.Equal(t, index, again, "no slot was due, so nothing should be written")
}

// After a long outage, alerts are restored as after a restart of Prometheus, and evaluation waits
// for the first scrapes.
func TestResumeAfterOutage(t *testing.T) {
	s := newFailoverHarness(t, `
  - {alert: Firing, expr: vector(1)}
  - {alert: Soon, expr: vector(1), for: 125m}
  - {alert: Later, expr: vector(1), for: 8h}
  - {alert: Short, expr: vector(1), for: 5m}
`)
	s.evaluate("g", -5)
	s.evaluate("g", -3)
	began, down := s.slot("g", -5), s.slot("g", -3)
	s.failOver()
	now := s.leader.began
	since := map[string]time.Time{}
	for _, a := range s.alerts() {
		since[a.Labels.Get("alertname")] = a.ActiveAt
	}
	require.Equal(t, map[string]time.Time{
		"Firing": began,
		"Short":  began, // It was already firing.
		"Soon":   now.Add(10*time.Minute - 125*time.Minute),
		"Later":  now.Add(began.Sub(down)),
	}, since)
	require.Equal(t, now.Add(time.Minute), s.leader.notBefore)
	index, _ := s.fsm.Applied()
	s.evaluate("g", 0)
	again, _ := s.fsm.Applied()
	require.Equal(t, index, again)

	s.ruler.opts.OutageTolerance = time.Hour
	s.failOver()
	require.Empty(t, s.alerts())
}

// A group with a long interval must not hide an outage just because it missed no evaluation.
func TestOutageSince(t *testing.T) {
	now := time.Now()
	positions := map[string]position{
		"short": {Interval: 15 * time.Second, Slot: now.Add(-10 * time.Minute)},
		"long":  {Interval: time.Hour, Slot: now.Add(-5 * time.Minute)},
	}
	require.Equal(t, positions["long"].Slot, outageSince(positions, now))
	positions["long"] = position{Interval: time.Hour, Slot: now.Add(-30 * time.Second)}
	require.Zero(t, outageSince(positions, now))
	delete(positions, "short")
	positions["long"] = position{Interval: time.Hour, Slot: now.Add(-30 * time.Minute)}
	require.Zero(t, outageSince(positions, now))
	require.Zero(t, outageSince(nil, now), "without rules there is no outage")
}
