// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// The first leader sees x{i="1"} and x{i="2"}. Its successor sees only the latter, and evaluates a
// rule that counts the series of earlier rules.
func TestRulesSeeStaleMarkersAfterFailover(t *testing.T) {
	const (
		plain = "  - {record: a, expr: x > 0}\n"
		none  = "  - {record: a, expr: none}\n"
		count = "  - {record: num, expr: 'count({__name__=~\"a|ALERTS\"}) or vector(0)'}\n"
		// Has duplicate results in the successor's first evaluation.
		failing = "  - {record: a, expr: 'x > 0 or clash > 0', labels: {j: ''}}\n"
	)
	for name, c := range map[string]struct {
		rules string
		want  [2]int // The count in the successor's first two evaluations.
	}{
		"recorded":      {plain + count, [2]int{1, 1}},
		"empty":         {"  - {record: a, expr: 'x{i=\"1\"} > 0'}\n" + count, [2]int{0, 0}},
		"alerts":        {"  - {alert: A, expr: x > 0, labels: {l: '{{ $labels.i }}'}}\n" + count, [2]int{1, 1}},
		"same name":     {none + plain + count, [2]int{1, 1}},
		"later writer":  {none + count + "  - {record: a, expr: x > 0 and on () num}\n", [2]int{2, 1}},
		"other labels":  {plain + count + "  - {record: a, expr: num < 0, labels: {l: b}}\n", [2]int{1, 1}},
		"failed writer": {failing + none + count, [2]int{2, 1}},
	} {
		for _, concurrent := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/concurrent=%t", name, concurrent), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s := newFailoverHarness(t, "groups:\n- name: g\n  interval: 2m\n  rules:\n"+c.rules)
					s.ruler.opts.ConcurrentEvals, s.ruler.opts.MaxConcurrentEvals = concurrent, 4
					next := func() { time.Sleep(time.Until(s.slot("g", 1)) + time.Second) }
					s.write(`x{i="1"}`, 1, 1)
					s.write(`x{i="2"}`, 1, 1)
					next()
					s.failOver()
					s.write(`x{i="1"}`, 1, 0)
					for n, want := range c.want {
						s.write(`x{i="2"}`, 1, 1)
						s.write(`clash{i="2",j="1"}`, 1, float64(1-n))
						next()
						require.Len(t, s.live(fmt.Sprint("num == ", want), 0), 1, "evaluation %d", n)
					}
				})
			})
		}
	}
}
