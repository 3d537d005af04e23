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
	shape, full := shapes.Heavy(10, 100, 1, 0), work{scrapes: 1000, recorded: 1000, sent: 1000}
	require.NoError(t, checkWork(shape, full, work{scrapes: 999, recorded: 1001, sent: 1000}))
	require.ErrorContains(t, checkWork(shape, full, work{scrapes: 980, recorded: 1000, sent: 1000}), "scrapes")
	require.ErrorContains(t, checkWork(shape, full, work{scrapes: 1000, recorded: 980, sent: 1000}), "rule results")
	require.ErrorContains(t, checkWork(shape, full, work{scrapes: 1000, recorded: 1000, sent: 1020}), "sent samples")
	require.ErrorContains(t, checkWork(shape, work{}, work{}), "no stored scrapes")
	require.ErrorContains(t, checkWork(shapes.Shape{Probe: "up"}, work{probed: 1000}, work{probed: 980}), "stored samples")
	require.NoError(t, checkScraped(1000, 999))
	require.ErrorContains(t, checkScraped(1000, 980), "980 samples instead of 1000")
}

func TestShapeTables(t *testing.T) {
	var results []shapeResult
	for _, cpu := range []float64{6, 1, 2} {
		cost := serverCost{1, 1, 1, 1, math.NaN(), math.NaN(), 1}
		leader := cost
		leader[cpuPercent] = cpu
		results = append(results, shapeResult{
			title: "a", other: sideResult{costs: []serverCost{cost}}, ours: sideResult{costs: []serverCost{leader, cost, cost}},
			second: sideResult{costs: []serverCost{cost, cost, cost}}, victoria: sideResult{costs: []serverCost{{2, 0.5}}},
		})
	}
	var out strings.Builder
	o := ShapeOptions{Options: Options{Rounds: 3, Out: &out}, SecondBin: "old", Shapes: []shapes.Shape{{Title: "a"}, {Title: "b"}}}
	printShapeTables(o, results)
	require.Contains(t, out.String(), "| a | 4.00 (3.00 to 8.00) | 3.00 (3.00 to 3.00) | 2.00 (1.50 to 4.00) | 6.00 (6.00 to 6.00) |\n")
	require.Contains(t, out.String(), "| a | 3.00 (3.00 to 3.00) | 3.00 (3.00 to 3.00) | 1.50 (1.50 to 1.50) | 6.00 (6.00 to 6.00) |\n")
	require.Contains(t, out.String(), "| a | 1.00 | 2.00 | 1.00 | 4.00 (3.00 to 8.00) | 1.00 |\n")
	require.Contains(t, out.String(), "| 3.00 | - | - | - |\n")
	require.Contains(t, out.String(), "| b (0 of 3 runs passed) | - |")
}
