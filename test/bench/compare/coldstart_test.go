// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"math"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCapacityTableKeepsTheFiguresOfAFailedRun(t *testing.T) {
	var out strings.Builder
	printCapacityTable(CapacityOptions{Options: Options{Out: &out}, Series: []int{10, 20, 30}, Nodes: 1}, []namedFigures{
		{[]string{"first", "second"}, []float64{100, 200}},
		{[]string{"first"}, []float64{300}},
	})
	require.Contains(t, out.String(), "10 series | 20 series |\n|---|--:|--:|\n| first | 100 | 300 |\n| second | 200 | - |\n")
}

func TestStartTableOmitsFiguresThatARunLacks(t *testing.T) {
	var out strings.Builder
	printStartTable(ColdStartOptions{Options: Options{Out: &out}, Series: 1_000_000, Cores: 0.32}, [][2]startResult{
		{{100, 4}, {50, 1}},
		{{100, 4}, {math.NaN(), 3}},
		{{100, 4}, {60, 2}},
	})
	require.Contains(t, out.String(), "1,000,000 series in 500 targets, with 0.32 cores per server")
	require.Contains(t, out.String(), "| Seconds until all targets are up | 100 | - | - |\n")
	require.Contains(t, out.String(), "meanwhile, seconds | 4.00 | 2.00 | 0.50 |\n")
}
