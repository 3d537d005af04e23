// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules_test

import (
	"sync"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"
)

const steadyInterval = time.Second

const steadyRules = `
groups:
- name: g
  interval: 1s
  rules:
  - record: tick
    expr: time()
  - alert: Steady
    expr: vector(1)
`

// A node that believes it is the leader but is not confirmed by a quorum, as after a long process
// pause, evaluates no rules and sends no alerts.
func TestDeposedLeaderEvaluatesNothing(t *testing.T) {
	t.Parallel()
	am := newReceiver(t)
	nodes := startRulers(t, steadyRules, am)
	n := evaluator(t, nodes)
	require.Eventually(t, func() bool { return len(am.alertsNamed("Steady")) > 0 }, 30*time.Second, 10*time.Millisecond)
	am.gate.Lock() // Keep one notification in flight, so that the next two are queued.
	unblock := sync.OnceFunc(am.gate.Unlock)
	defer unblock()
	require.Eventually(t, func() bool { return n.metric("prometheus_notifications_queue_length") >= 2 }, 30*time.Second, 10*time.Millisecond)
	n.deposed.Store(true)
	from := time.Now()
	requests := am.count()
	unblock()

	require.Eventually(t, func() bool { return n.metric("deucalion_rules_unconfirmed_evaluations_total") >= 3 }, 30*time.Second, 10*time.Millisecond,
		"no evaluation was skipped")
	require.NotNil(t, n.ruler.RuleGroups(), "the node must still believe that it is the leader")
	ticks, _ := n.samples(equal(model.MetricNameLabel, "tick"))
	require.LessOrEqual(t, ticks[len(ticks)-1], from.UnixMilli(), "the deposed leader evaluated a rule")
	require.LessOrEqual(t, am.count(), requests+1, "the deposed leader sent queued alerts")

	sent := am.count()
	n.deposed.Store(false)
	require.Eventually(t, func() bool {
		ts, _ := n.samples(equal(model.MetricNameLabel, "tick"))
		return len(ts) > len(ticks) && am.count() > sent
	}, 30*time.Second, 10*time.Millisecond, "evaluation did not resume after leadership was confirmed")
	after, _ := n.samples(equal(model.MetricNameLabel, "tick"))
	require.Equal(t, steadyInterval.Milliseconds(), after[len(ticks)]-ticks[len(ticks)-1], "the skipped slots were not evaluated")
}
