// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSlowRuleDelaysNoChange(t *testing.T) {
	const slow = "groups: [{name: g, interval: 2s, rules: [{alert: Kept, expr: vector(1)}, {record: r, expr: slow}]}]"
	reload := func(content string) func(*failoverHarness) {
		return func(s *failoverHarness) {
			s.configure(content)
			require.NoError(s.t, s.leader.apply(s.config))
		}
	}
	for name, c := range map[string]struct {
		change func(*failoverHarness)
		delay  time.Duration
		alerts int
	}{
		"other group": {func(s *failoverHarness) { s.store("ns", "new", "{record: n, expr: x}") }, 0, 1},
		"reformatted": {reload(strings.Replace(slow, "vector(1)", "vector( 1 )", 1)), 0, 1},
		"edited":      {reload(strings.Replace(slow, "slow", "quick", 1)), interruptAfter, 1},
		"removed":     {reload("groups: []"), interruptAfter, 0},
		"new term": {func(s *failoverHarness) {
			s.configure(strings.Replace(slow, "slow", "quick", 1))
			s.failOver()
		}, interruptAfter, 1},
	} {
		for _, catchUp := range []bool{false, true} {
			t.Run(fmt.Sprint(name, "/catchUp=", catchUp), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s := newFailoverHarness(t, slow)
					time.Sleep(5 * time.Second)
					s.leader.stop()
					if catchUp {
						time.Sleep(5 * time.Second)
					}
					s.stallSelects("slow", func() { time.Sleep(50 * time.Second) })
					var err error
					s.leader, err = s.ruler.newTerm(t.Context(), TermOptions{}, s.config)
					require.NoError(t, err)
					time.Sleep(5 * time.Second)

					start := time.Now()
					c.change(s)
					require.Equal(t, c.delay, time.Since(start))
					require.Len(t, s.alerts(), c.alerts)
				})
			})
		}
	}
}

// The rules can be listed during an update. The interrupted rule leaves no trace in the alerts, and
// its new version takes over.
func TestInterruptedTemplateQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slow = `groups: [{name: g, interval: 2s, rules: [{alert: A, expr: vector(1), labels: {l: '{{ query "slow" | len }}'}}]}]`
		s := newFailoverHarness(t, slow)
		s.stallSelects("slow", func() { time.Sleep(50 * time.Second) })
		s.failOver()
		time.Sleep(5 * time.Second)
		s.configure(strings.Replace(slow, "slow", "quick", 1))
		applied := make(chan error, 1)
		go func() { applied <- s.leader.apply(s.config) }()
		synctest.Wait()
		require.Len(t, s.leader.rules.RuleGroups(), 1)
		require.Empty(t, applied)
		require.NoError(t, <-applied)
		time.Sleep(2 * time.Second)
		require.Equal(t, []string{`{l="0"}`}, s.query("count by (l) (last_over_time(ALERTS[1m]))", time.Now()))
	})
}
