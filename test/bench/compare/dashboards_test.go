// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDashboardTable(t *testing.T) {
	var out strings.Builder
	printDashboardTable(&out, "ms", []dashboardRow{{"a", []float64{1, 2, 1}}, {"b", []float64{4, 32, 1}}})
	require.Equal(t, `
| ms | Deucalion | Prometheus | VictoriaMetrics | To Prometheus | To VictoriaMetrics |
|---|--:|--:|--:|--:|--:|
| a | 1.00 | 2.00 | 1.00 | 0.50 | 1.00 |
| b | 4.00 | 32.0 | 1.00 | 0.12 | 4.00 |
| Geometric mean | 2.00 | 8.00 | 1.00 | 0.25 | 2.00 |
`, out.String())
}
