// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"testing"

	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
)

func TestTimeWithoutInputTakesFewQueries(t *testing.T) {
	source := &fakeSource{SeriesSet: storage.EmptySeriesSet()}
	s, err := oneRule(t, "x * on (pod) topk by (pod) (1, y)").Evaluate(t.Context(), newOptions(t, source, 1e6), 0, window)
	require.NoError(t, err)
	require.Equal(t, window, s.Next)
	require.Less(t, len(source.reads), 50)
}

func TestSkippingChangesNoResult(t *testing.T) {
	o := newOptions(t, promqltest.LoadedStorage(t, "load 50s\n x _x70 1 2 3 _x90 4 stale _x70 5\n y _x120 1"), 1e6)
	for _, expr := range []string{
		`x`, `x > 3`, `x or y`, `x offset 17m`, `x offset -9m`, `x @ 3600`, `x @ end()`, `time() - x`, `r offset 50m or x`,
		`sum_over_time(x[11m] offset 3m)`, `sum_over_time(x[20m:7m] offset 2m)`, `sum_over_time((x @ end())[9m:1m] offset 30m)`,
		`sum_over_time(x[9m:1m] @ start())`, `absent(x)`, `x or minute() > 50`, `x or vector(time()) > 2000`, `absent(x) * time() > 2000`,
	} {
		p := oneRule(t, "topk(1, "+expr+")")
		got, err := p.Evaluate(t.Context(), o, 0, 240*minute)
		require.NoError(t, err)
		p.rules[0].skipsIdle = false
		want, err := p.Evaluate(t.Context(), o, 0, 240*minute)
		require.NoError(t, err)
		require.Equal(t, dump(t, want), dump(t, got), expr)
		require.Equal(t, want.Rules, got.Rules, expr)
	}
}
