// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"math"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCallTables(t *testing.T) {
	var out strings.Builder
	CallOptions{Options: Options{Out: &out, Baseline: "before"}}.printCallTables("ms", []callCost{
		{"Queries", "a|b", [...]float64{1, 8, math.NaN(), 2}},
		{"Queries", "c", [...]float64{2, 1, 4, 4}},
		{"Exports", "d", [...]float64{1, math.NaN(), 2, 1}},
	})
	for _, want := range []string{
		"| `c` | 2.00 | 1.00 | 4.00 | 4.00 | 2.00 | 0.50 | 0.50 |\n| `a\\|b` | 1.00 | 8.00 | - | 2.00 | 0.12 | - | 0.50 |\n| `d` |",
		"| Queries | 1.00 | 4.00 | 1.00 | 1.00 |\n",
		"| Queries | 0.50 | 2.00 | 0.50 | 0.50 |\n| Exports | - | - | 0.50 | 0.50 |\n",
	} {
		require.Contains(t, out.String(), want)
	}
}

func TestReadFailsUnlessOnlyVictoriaMetricsDiffers(t *testing.T) {
	products := []*product{{index: deucalionIndex}, {index: stockIndex}, {index: victoriaIndex}}
	for _, odd := range products {
		for _, err := range []error{nil, errors.New("status 500")} {
			r := query("instant", "up", nil)
			r.send = func(_ context.Context, p *product, _ int) ([]byte, error) {
				if p == odd {
					return []byte(`{"data":{"result":[]}}`), err
				}
				return []byte(`{"data":{"result":[{"metric":{},"value":[1,"1"]}]}}`), nil
			}
			cost := newCallCost("", "")
			failure := r.measure(t.Context(), products, &cost)
			require.Equal(t, odd.index != victoriaIndex, failure != nil, "product %d: %v", odd.index, err)
			require.True(t, math.IsNaN(cost.cpu[victoriaIndex]))
		}
	}
}
