// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"math"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/stretchr/testify/require"
)

// stockFunctions holds Prometheus's implementations, saved before any test installs the patch.
var stockFunctions = map[string]promql.FunctionCall{"rate": promql.FunctionCalls["rate"], "increase": promql.FunctionCalls["increase"]}

// The fast path returns the same bits as Prometheus for random float series.
func TestFastRateMatchesEngine(t *testing.T) {
	InstallFastRate()
	rng := rand.New(rand.NewPCG(1, 2))
	special := []float64{0, math.Copysign(0, -1), -3.5, 0.1, math.NaN(), math.Inf(1), math.Inf(-1), math.MaxFloat64, math.SmallestNonzeroFloat64}
	for i := range 100_000 {
		interval := 1 + rng.Int64N(1<<rng.IntN(20))
		from := rng.Int64N(1<<42) - 1<<41
		at, v := from+rng.Int64N(interval), rng.Float64()*float64(rng.IntN(3)*100)
		var points []promql.FPoint
		for range rng.IntN(10) {
			at += rng.Int64N(2*interval + 1)
			if v += rng.Float64() * float64(rng.IntN(100)); rng.IntN(12) == 0 {
				v = special[rng.IntN(len(special))]
			}
			points = append(points, promql.FPoint{T: at, F: v})
		}
		to, offset := at+rng.Int64N(3*interval), time.Duration(int64(i%3-1)*rng.Int64N(1e12))
		args := parser.Expressions{&parser.MatrixSelector{
			Range: time.Duration(to-from+1) * time.Millisecond, VectorSelector: &parser.VectorSelector{Offset: offset},
		}}
		for name, stock := range stockFunctions {
			bits := func(f promql.FunctionCall) (all []uint64) {
				out, warnings := f(nil, promql.Matrix{{Floats: points}}, args, &promql.EvalNodeHelper{Ts: to + offset.Milliseconds()})
				require.Empty(t, warnings)
				for _, x := range out {
					if math.IsNaN(x.F) { // The bit pattern of NaN depends on the CPU.
						x.F = math.NaN()
					}
					all = append(all, math.Float64bits(x.F))
				}
				return all
			}
			require.Equal(t, bits(stock), bits(promql.FunctionCalls[name]), "%s of %v from %d to %d", name, points, from, to)
		}
	}
}

// InstallFastRate replaces the table entries, and the engine calls the functions in that table.
func TestEngineUsesFunctionTable(t *testing.T) {
	InstallFastRate()
	for name, stock := range stockFunctions {
		installed := promql.FunctionCalls[name]
		require.NotEqual(t, reflect.ValueOf(stock).Pointer(), reflect.ValueOf(installed).Pointer(), name)
		t.Cleanup(func() { promql.FunctionCalls[name] = installed })
		called := false
		promql.FunctionCalls[name] = func(vs []promql.Vector, m promql.Matrix, args parser.Expressions, h *promql.EvalNodeHelper) (promql.Vector, annotations.Annotations) {
			called = true
			return installed(vs, m, args, h)
		}
		data := storage.QueryableFunc(func(int64, int64) (storage.Querier, error) {
			return singleSeries{series: promql.Series{Floats: []promql.FPoint{{T: 1000, F: 1}, {T: 2000, F: 2}}}}, nil
		})
		q, err := newEngine().NewInstantQuery(t.Context(), data, nil, name+"(a_total[1m])", time.Unix(3, 0))
		require.NoError(t, err)
		require.NoError(t, q.Exec(t.Context()).Err)
		q.Close()
		require.True(t, called, name)
	}
}
