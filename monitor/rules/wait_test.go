// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"math"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/gaps"
)

// migrate gives the ruler a gap that ends a day ago, and returns a function that changes the gap.
// It must precede the first evaluation.
func (h *outageHarness) migrate() (change func(age time.Duration, closing bool)) {
	var gap atomic.Pointer[gaps.Gap]
	change = func(age time.Duration, closing bool) {
		gap.Store(&gaps.Gap{Kind: gaps.Migration, From: math.MinInt64, To: time.Now().Add(-age).UnixMilli(), Closing: closing})
	}
	change(24*time.Hour, true)
	h.leader.stop()
	h.ruler.opts.Gaps = gaps.NewList(gaps.Source{Kinds: gaps.Migration, Find: func(_, _ int64) []gaps.Gap { return []gaps.Gap{*gap.Load()} }})
	h.startLeader()
	return change
}

func TestRulesWaitOnlyForTheirRange(t *testing.T) {
	groups := []string{
		`
		{alert: NoBackup, expr: 'absent_over_time(backup_done[8d])'},
		{record: "orders:2d", expr: 'sum_over_time(orders[2d])'},
		{record: shifted, expr: 'orders offset 25h'},
		{record: subquery, expr: 'max_over_time(sum_over_time(orders[13h])[12h:1h])'},
		{record: pinned, expr: 'orders @ 1'},
		{record: "orders:1h", expr: 'sum_over_time(orders[1h])'},
		{alert: Down, expr: 'up == 0'},
		{alert: Watchdog, expr: 'vector(1)'},
		{alert: Meta, expr: 'count(ALERTS) > 100'}`,
		`{record: "orders:double", expr: '2 * orders:2d'}`,
		`{alert: NoOrders, expr: 'absent(orders:double)'}`,
	}
	inOutageHarness(t, groups, func(t *testing.T, h *outageHarness) {
		began, change := time.Now(), h.migrate()
		h.scraped["up"], h.scraped["orders"] = constant(0), constant(1)
		h.run(10 * time.Minute)
		require.Equal(t, []string{"NoBackup", "NoOrders", "orders:2d", "orders:double", "pinned", "shifted", "subquery"}, h.paused())
		require.Equal(t, []string{"Down", "Watchdog"}, h.paged())
		require.Empty(t, h.recorded("orders:2d", began))
		require.NotEmpty(t, h.recorded("orders:1h", began))

		change(3*24*time.Hour, true)
		h.run(time.Minute)
		require.Equal(t, []string{"NoBackup", "pinned"}, h.paused())
		require.NotEmpty(t, h.recorded("orders:double", began))
		require.Equal(t, []string{"Down", "Watchdog"}, h.paged(), "a rule resumes only after its input")

		change(3*24*time.Hour, false)
		h.run(2 * pushStep)
		require.Empty(t, h.paused(), "the migration has stalled")
		require.Contains(t, h.paged(), "NoBackup")
	})
}

func TestRulesThatReadEachOtherResume(t *testing.T) {
	groups := []string{`{record: a, expr: 'sum(b) or sum(sum_over_time(orders[2d]))'}`, `{record: b, expr: 'a'}`}
	inOutageHarness(t, groups, func(t *testing.T, h *outageHarness) {
		change := h.migrate()
		h.run(time.Minute)
		require.Equal(t, []string{"a", "b"}, h.paused())
		change(3*24*time.Hour, false)
		h.run(resumeTime + 2*pushStep)
		require.Empty(t, h.paused())
	})
}

func TestAlertsOfWaitingRulesContinue(t *testing.T) {
	inOutageHarness(t, []string{`{alert: Errors, expr: 'last_over_time(errors[2d]) > 0'}`}, func(t *testing.T, h *outageHarness) {
		change := h.migrate()
		change(3*24*time.Hour, true)
		h.scraped["errors"] = constant(1)
		h.run(time.Minute)
		change(time.Hour, true)
		h.scraped["errors"] = constant(0)
		h.run(10 * time.Minute)
		h.failOver()
		h.run(10 * time.Minute)
		require.Equal(t, []string{"Errors"}, h.paused())
		require.True(t, h.firedThroughout("Errors"))

		change(3*24*time.Hour, true)
		h.run(2 * pushStep)
		require.Empty(t, h.active())
	})
}

// The rule has never run on the cluster, so only the migrated samples tell which alerts are firing.
func TestWaitingRulesContinueMigratedAlerts(t *testing.T) {
	rule := `{alert: Errors, expr: 'last_over_time(errors[2d]) > 0', for: 1h, labels: {team: a}, annotations: {summary: 'On {{ $labels.instance }}'}}`
	inOutageHarness(t, []string{rule}, func(t *testing.T, h *outageHarness) {
		change := h.migrate()
		store := func(instance string, activeFor, age time.Duration) {
			series := `ALERTS_FOR_STATE{alertname="Errors",team="a",instance="` + instance + `"}`
			activeAt := constant(float64(time.Now().Add(-activeFor).Unix()))
			h.store(t.Context(), map[string]func(float64) float64{series: activeAt}, time.Now().Add(-age))
		}
		store("expired", 2*time.Hour, 30*time.Minute)
		store("firing", 2*time.Hour, time.Minute)
		store("pending", 10*time.Minute, time.Minute)
		h.run(10 * time.Minute)
		require.Equal(t, []string{"Errors firing"}, h.paged())
		require.True(t, h.firedThroughout("Errors firing"))
		for _, a := range h.alerts() {
			require.Equal(t, "On "+a.Labels.Get("instance"), a.Annotations.Get("summary"))
		}

		for _, instance := range []string{"expired", "firing", "pending"} {
			h.scraped[`errors{instance="`+instance+`"}`] = constant(1)
		}
		h.run(pushStep)
		change(3*24*time.Hour, true)
		h.run(2 * pushStep)
		require.Equal(t, []string{"Errors expired", "Errors firing"}, h.paged(), `"for" does not start over`)
		require.True(t, h.firedThroughout("Errors firing"))
	})
}
