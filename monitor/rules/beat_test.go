// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

type countingQuorum struct {
	Cluster
	checks *atomic.Int64
}

func (q countingQuorum) ConfirmLeader(context.Context) error {
	q.checks.Add(1)
	return nil
}

func TestGroupsShareTheBeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFailoverHarness(t, "groups:\n"+numbered(100, "{name: g#, interval: 15s, rules: [{record: r#, expr: time() + absent(slow#)}]}"))
		var checks atomic.Int64
		s.leader.stop()
		s.ruler.cluster = countingQuorum{s, &checks}
		s.stallSelects("slow7", func() { time.Sleep(5 * time.Second) })
		s.startLeader()
		time.Sleep(time.Minute)
		require.LessOrEqual(t, checks.Load(), int64(60))
		time.Sleep(time.Minute)
		s.leader.retire(s.leader.rules.RuleGroups())
		for _, g := range s.leader.rules.RuleGroups() {
			slot, name := g.GetLastEvalTimestamp(), g.Rules()[0].Name()
			require.Equal(t, g.EvalTimestamp(slot.UnixNano()), slot)
			require.LessOrEqual(t, g.GetLastEvaluation().Sub(slot), time.Second, name)
			complete := fmt.Sprintf("timestamp(%s) == time() and count_over_time(%[1]s[1m]) == 4", name)
			require.Len(t, s.query(complete, slot.Add(-g.Interval())), 1, name)
		}
	})
}

// A group sees the results of all earlier slots, although they share its beat or have a later one.
func TestBeatKeepsTheOrderOfGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFailoverHarness(t, "groups:\n"+
			numbered(30, "{name: writer#, interval: 15s, rules: [{record: written, labels: {i: '#'}, expr: time()}]}")+
			numbered(15, "{name: reader#, interval: 15s, rules: [{record: reader#, expr: max(written)}]}")+
			numbered(5, "{name: quick#, interval: 4s, rules: [{record: quick#, expr: max(written)}]}"))
		s.failCommits(func(int64) bool {
			time.Sleep(time.Microsecond)
			return false
		})
		time.Sleep(time.Minute)
		for _, g := range s.leader.rules.RuleGroups() {
			if name := g.Rules()[0].Name(); name != "written" {
				// A slot in the same millisecond may be a later one.
				require.Len(t, s.query(name+" >= max(written offset 1ms)", s.slot(name, -1)), 1, name)
			}
		}
	})
}

func TestCopiesOfARuleWriteInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFailoverHarness(t, "groups:\n"+numbered(30, "{name: g#, interval: 15s, rules: [{record: same, expr: vector(1)}]}"))
		s.failCommits(func(commit int64) bool {
			time.Sleep(time.Duration(1000-commit) * time.Nanosecond) // Later commits would overtake.
			return false
		})
		time.Sleep(time.Minute)
		slots := map[int64]bool{}
		for _, g := range s.leader.rules.RuleGroups() {
			slots[s.slot(g.Name(), 0).UnixMilli()%15_000] = true
		}
		require.Len(t, s.query(fmt.Sprint("count_over_time(same[15s]) == ", len(slots)), time.Now().Add(-2*time.Second)), 1)
		require.Zero(t, testnode.Sum(t, s.leader.metrics, "prometheus_rule_evaluation_failures_total"))
	})
}

func TestStopDoesNotWaitForTheBeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFailoverHarness(t, "groups: [{name: g, interval: 15s, rules: [{record: tick, expr: time()}]}]")
		slot := s.slot("g", 2)
		time.Sleep(time.Until(slot) + time.Nanosecond)
		s.leader.stop()
		defer s.startLeader()
		require.Equal(t, time.Nanosecond, time.Since(slot))
		require.Len(t, s.query("tick == time()", slot), 1)
	})
}

func TestDependencies(t *testing.T) {
	accessOf := func(name, text string, fixed ...string) (a groupAccess) {
		expr, err := parser.NewParser(parser.Options{}).ParseExpr(text)
		require.NoError(t, err)
		var rule rules.Rule = rules.NewRecordingRule(name, expr, labels.FromStrings(fixed...))
		if none := labels.EmptyLabels(); name == "Alert" {
			rule = rules.NewAlertingRule(name, expr, 0, 0, rule.Labels(), none, none, "", true, nil)
		}
		a.add(rule, selectorsOf(expr))
		return a
	}
	for i, c := range []struct {
		writer  groupAccess
		reader  string
		depends bool
	}{
		{accessOf("r", `x`), `r{a="1"}`, true},
		{accessOf("r", `x`), `{__name__=~"r|s"}`, true},
		{accessOf("r", `x`), `x`, false},
		{accessOf("r", `x`, "a", "2"), `r{a="1"}`, false},
		{accessOf("r", `x{a="2"} / y{a="2"}`), `r{a="1"}`, false},
		{accessOf("r", `x{a="2"}`, "a", "1"), `r{a="1"}`, true},
		{accessOf("r", `x{a="2"} or y`), `r{a="1"}`, true},
		{accessOf("r", `x{a!="2"}`), `r{a="1"}`, true},
		{accessOf("r", `sum(x{a="2"})`), `r{a!="2"}`, true},
		{accessOf("r", `count_values("a", x{a="2"})`), `r{a="1"}`, true},
		{accessOf("Alert", `x`), `ALERTS{alertname="Other"}`, false},
		{accessOf("Alert", `x{a="2"}`, "a", "{{ $value }}"), `ALERTS{a="1"}`, true},
		{accessOf("Alert", `ALERTS{alertname="B",alertstate="pending"}`), `ALERTS{alertname="Alert",alertstate="firing"}`, true},
		{accessOf("reader", `x{a="1"}`), `x{a="1"}`, true},
		{accessOf("reader", `x{a="2"}`), `x{a="1"}`, false},
	} {
		reader := accessOf("reader", c.reader)
		require.Equal(t, c.depends, reader.dependsOn(c.writer), "case %d", i)
	}
}

// A group whose slot is just after a beat has no time left for the commit of its input.
func TestInputsCommitAfterTheDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFailoverHarness(t, "groups: [{name: g, rules: [{record: a, expr: vector(1)}]}, {name: other, rules: [{record: b, expr: a}]}]")
		s.failCommits(func(int64) bool {
			time.Sleep(50 * time.Millisecond)
			return false
		})
		go s.evaluate("g", 0)
		synctest.Wait()
		s.evaluate("other", 0)
		require.Len(t, s.query("b", s.slot("other", 0)), 1)
	})
}
