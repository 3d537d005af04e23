// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/rules"
	"github.com/stretchr/testify/require"
)

// A dependent rule records what its expression returns once everything is committed.
func TestDependentRulesMatchCommittedResults(t *testing.T) {
	for expr, entries := range map[string]int{
		`first`: 1, `first{i="2"} * 2`: 1, `sum(first) / count(x)`: 1, `timestamp(first)`: 1, `absent(first{i="4"})`: 1,
		`count by (i) ({i=~".+", __name__!="second"})`: 1, `x unless first`: 1,
		`sum_over_time(first[3h])`: 2, `first - first offset 1h`: 2, `max_over_time(first[2h:1m])`: 2,
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newFailoverHarness(t, "  - {record: first, expr: x}\n  - {record: second, expr: '"+expr+"'}\n")
			values := func(expr string, at time.Time) map[string]float64 {
				result, err := rules.EngineQueryFunc(s.ruler.opts.Engine, s.fsm)(t.Context(), expr, at)
				require.NoError(t, err)
				out := map[string]float64{}
				for _, x := range result {
					out[x.Metric.Get("i")] = x.F
				}
				return out
			}
			for n, series := range [][]int{{2}, {0, 2, 4}, {0, 2, 4}, {0}, {}} {
				for _, i := range series {
					s.write(fmt.Sprintf(`x{i="%d"}`, i), n, float64(10*n+i))
				}
				for _, other := range []string{`first{i="1"}`, `first{i="3"}`} { // They have another writer.
					s.write(other, n, 100)
				}
				if n == 2 { // The rule's own sample is not the only recent one.
					s.write(`first{i="2"}`, n, -1)
				}
				committed := s.entriesOf(n)
				require.Equal(t, values(expr, s.slot("g", n)), values("second", s.slot("g", n)), "%s at slot %d", expr, n)
				if n == 2 {
					require.Equal(t, entries, committed, expr)
				}
			}
		})
	}
}
