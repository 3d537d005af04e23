// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Dashboards guard their joins with aggregations that have one series per group. Those must not
// allocate for each step, and reusing their memory must not change an earlier result.
func TestGroupsOfOneSeriesAllocateLittle(t *testing.T) {
	const text, series = `sum by (ns) (rate(dense_total[5m]) * on (pod) group_left topk by (pod) (1, max by (pod) (dense_total)))`, 200
	data, budget := newTestData(t), newBudget(t, 800*mib)
	engine := budget.newEngine(engineOptions(), true)
	allocations := testing.AllocsPerRun(3, func() { graph(t.Context(), t, engine, data, text) })
	require.Less(t, allocations, 10.0*series)

	got, _ := graph(t.Context(), t, engine, data, text)
	for range idleArenas {
		graph(t.Context(), t, engine, data, `min by (pod) (-dense_total)`)
	}
	want, _ := graph(t.Context(), t, budget.newEngine(engineOptions(), false), data, text)
	require.NoError(t, got.Err)
	require.Equal(t, want.Value, got.Value)
}
