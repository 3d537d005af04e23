// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/bench/shapes"
)

func TestShapeBatches(t *testing.T) {
	all := shapes.All(0.01)
	for size := 1; size <= len(all); size++ {
		batches := shapeBatches(all, size)
		require.ElementsMatch(t, all, slices.Concat(batches...))
		for _, batch := range batches {
			require.LessOrEqual(t, len(batch), size)
			if slices.ContainsFunc(batch, func(s shapes.Shape) bool { return s.Saturates }) {
				require.Len(t, batch, 1)
			}
		}
	}
}

func TestCheckWork(t *testing.T) {
	shape, full := shapes.Heavy(10, 100, 1, 0), work{1000, 1000, 1000}
	require.NoError(t, checkWork(shape, full, work{999, 1001, 1000}))
	require.ErrorContains(t, checkWork(shape, full, work{980, 1000, 1000}), "scrapes")
	require.ErrorContains(t, checkWork(shape, full, work{1000, 980, 1000}), "rule results")
	require.ErrorContains(t, checkWork(shape, full, work{1000, 1000, 1020}), "sent samples")
	require.ErrorContains(t, checkWork(shape, work{}, work{}), "no stored scrapes")
}

func TestShapeTables(t *testing.T) {
	var results []shapeResult
	for _, cpu := range []float64{6, 1, 2} {
		cost := serverCost{1, 1, 1, 1, math.NaN(), math.NaN(), 1}
		leader := cost
		leader[cpuPercent] = cpu
		results = append(results, shapeResult{"a", sideResult{costs: []serverCost{cost}}, sideResult{costs: []serverCost{leader, cost, cost}}})
	}
	var out strings.Builder
	printShapeTables(ShapeOptions{Options: Options{Rounds: 3, Out: &out}, Shapes: []shapes.Shape{{Title: "a"}, {Title: "b"}}}, results)
	require.Contains(t, out.String(), "| a | 1.00 | 2.00 | 1.00 | 4.00 (3.00 to 8.00) | 1.00 |\n")
	require.Contains(t, out.String(), "| 3.00 | - | - | - |\n")
	require.Contains(t, out.String(), "| b (0 of 3 runs passed) | - |")
}
