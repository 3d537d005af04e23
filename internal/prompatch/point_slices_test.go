// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"runtime"
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/stretchr/testify/require"
)

func TestGrowPointSlices(t *testing.T) {
	InstallPointSlices()
	data := promqltest.LoadedStorage(t, "load 1m\n m{type=\"float\"} 1\n m{type=\"histogram\"} {{count:1 buckets:[1]}}")
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 1e6, Timeout: time.Minute})
	capacities := func() []int {
		runtime.GC() // Two collections empty the pools.
		runtime.GC()
		q, err := engine.NewRangeQuery(t.Context(), data, nil, "sum by (type) (m)", time.Unix(0, 0), time.Unix(999*60, 0), time.Minute)
		require.NoError(t, err)
		m, err := q.Exec(t.Context()).Matrix()
		require.NoError(t, err)
		require.Len(t, m[0].Floats, 5)
		return []int{cap(m[0].Floats), cap(m[1].Histograms)}
	}
	restore := GrowPointSlices()
	require.Equal(t, []int{8, 8}, capacities())
	restore()
	require.Equal(t, []int{1000, 1000}, capacities())
}
