// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"
	"runtime"
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/stretchr/testify/require"
)

const graphSteps = 1000

// evaluateGraph evaluates a query over one float and one histogram.
func evaluateGraph(ctx context.Context, t *testing.T, text string, maxSamples int) *promql.Result {
	data := promqltest.LoadedStorage(t, "load 1m\n x{type=\"float\"} 1\n x{type=\"histogram\"} {{count:1 buckets:[1]}}")
	e, err := WithSampleLimit(promql.NewEngine(promql.EngineOpts{Timeout: time.Minute, Parser: parser.NewParser(parser.Options{})}), maxSamples)
	require.NoError(t, err)
	q, err := e.NewRangeQuery(ctx, data, nil, text, time.Unix(0, 0), time.Unix((graphSteps-1)*3600, 0), time.Hour)
	require.NoError(t, err)
	return q.Exec(ctx)
}

func TestPointPools(t *testing.T) {
	InstallPointPools()
	runtime.GC() // Two collections empty the pools.
	runtime.GC()
	result, err := evaluateGraph(t.Context(), t, "x", 1e6).Matrix()
	require.NoError(t, err)
	require.Equal(t, 1, cap(result[0].Floats))
	require.Equal(t, 1, cap(result[1].Histograms))
}

func TestWithSampleLimit(t *testing.T) {
	require.NoError(t, evaluateGraph(t.Context(), t, "time()", graphSteps).Err)
	require.ErrorAs(t, evaluateGraph(t.Context(), t, "time()", graphSteps-1).Err, new(promql.ErrTooManySamples))
}

func TestWithCheckpoint(t *testing.T) {
	InstallTracerHook()
	calls := 0
	ctx := WithCheckpoint(t.Context(), func(context.Context) { calls++ })
	require.NoError(t, evaluateGraph(ctx, t, "count(timestamp(x))", 1e6).Err)
	require.Greater(t, calls, 2*graphSteps)
}
