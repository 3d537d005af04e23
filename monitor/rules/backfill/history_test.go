// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const loadedRules = `groups:
- {name: a, rules: [{record: 'a:x', expr: x}]}
- {name: b, rules: [{record: 'b:x', expr: 'a:x'}]}
- name: c
  rules:
  - {record: never, expr: x > 5}
  - {record: complete, expr: 'a:x'}
  - {record: hole, expr: x}
  - {record: widened, expr: z}
  - {record: recent, expr: x}
  - {record: shared, expr: x}
  - {record: shared, expr: sum(x)}
  - {record: ping, expr: 'max_over_time(pong[10m])'}
  - {record: pong, expr: 'max_over_time(ping[10m])'}
`

func TestChecksHistoryOfLoadedRules(t *testing.T) {
	o := newOptions(t, promqltest.LoadedStorage(t, `load 1m
		x{i="a"} 1x200
		z{j="old"} 1x200
		z{j="new"} _x130 1x9
		widened{j="old"} 1x200
		ALERTS _x190 1x10
		complete{i="a"} 1x200
		shared{i="a"} 1x200
		hole{i="a"} 1x150 _x10 1x40
		recent{i="a"} _x100 1x100
	`), 1e6)
	_, loaded := newPlan(t, loadedRules)
	for expr, want := range map[string]struct{ lacking, groups, warning string }{
		`a:x or vector(0)`:            {lacking: "a:x", groups: "a"},
		`b:x or vector(0)`:            {lacking: "a:x", groups: "ab"},
		`sum({__name__=~"b:.+"})`:     {lacking: "a:x", groups: "ab"},
		`count({i="a"})`:              {lacking: "a:x", groups: "a"},
		`a:x offset 90m`:              {lacking: "a:x", groups: "a"},
		`hole`:                        {lacking: "hole", groups: "c"},
		`sum(shared)`:                 {lacking: "shared", groups: "c"},
		`a:x{i="other"}`:              {},
		`shared{i="a"}`:               {},
		`never or ping or vector(0)`:  {},
		`avg_over_time(complete[1d])`: {},
		`recent`:                      {},
		`recent offset 30m`:           {warning: "--start=1970-01-01T01:10:00Z"},
		`other:x or vector(0)`:        {warning: `"other:x"} had no samples`},
		`sum(ratio) or vector(0)`:     {warning: `"ratio"} had no samples`},
		`count(ALERTS) or vector(0)`:  {warning: "alerts cannot be backfilled"},
		`sum(widened)`:                {lacking: "widened", groups: "c"},
		`widened{j="old"}`:            {},
	} {
		_, groups := newPlan(t, fmt.Sprintf("groups: [{name: g, rules: [{record: r, expr: %q}]}]", expr))
		p, err := NewPlan(groups, config.DefaultGlobalConfig, testParser, loaded...)
		require.NoError(t, err)
		s, err := p.Evaluate(t.Context(), o, 100*minute, 200*minute)
		if want.lacking == "" {
			require.NoError(t, err, expr)
			require.Equal(t, want.warning == "", len(s.Warnings) == 0, "%s: %s", expr, s.Warnings)
			require.Contains(t, fmt.Sprint(s.Warnings), want.warning, expr)
			continue
		}
		missing, ok := errors.AsType[*MissingHistoryError](err)
		require.True(t, ok, "%s: %v", expr, err)
		require.Equal(t, want.lacking, missing.input.name, expr)
		var names []string
		for _, id := range missing.Groups {
			names = append(names, id.Name)
		}
		require.Equal(t, want.groups, strings.Join(names, ""), expr)
	}
}

func TestWarnsAboutSamplesAfterEnd(t *testing.T) {
	const rules = "{record: a, expr: x}, {record: copy, expr: a}, {record: mean, expr: 'avg_over_time(a[1d])'}"
	db := without(t, promqltest.LoadedStorage(t, "load 1m\n x 0+1x50"), nil)
	backfillSlices(t, db, rules, 20*minute)
	p, _ := newPlan(t, "groups: [{name: g, rules: ["+rules+"]}]")
	s, err := p.Evaluate(t.Context(), newOptions(t, db, 1e6), 0, 19*minute)
	require.NoError(t, err)
	require.Len(t, s.Warnings, 1)
	require.Contains(t, s.Warnings[0], `rule "mean" has samples after the end`)

	copySamples(t, s, db, 0, 19*minute)
	repair := backfillSlices(t, db, rules, 19*minute)
	require.Empty(t, repair.Decisions)
	require.Len(t, repair.Deletes, 1)
}

// The warning names the oldest minute before the start that the first evaluation may read, and for
// which the input rule would have a result.
func TestWarnsAboutHistoryBeforeStart(t *testing.T) {
	const (
		firstSample     = 10 // Of x, in minutes like the following values.
		firstEvaluation = 100
		noWarning       = 0
	)
	// A range excludes its start, and the rules have a result once per minute.
	oldestIn := func(minutes int64) int64 { return firstEvaluation - minutes + 1 }
	o := newOptions(t, promqltest.LoadedStorage(t, fmt.Sprintf("load 1m\n x _x%d 1x200", firstSample)), 1e6)
	for expr, start := range map[string]int64{
		`a`:                        noWarning,
		`a @ end()`:                noWarning,
		`avg_over_time(x[1h]) + b`: noWarning,
		`avg_over_time(a[30d])`:    firstSample,
		`avg_over_time(b[30m])`:    oldestIn(30),
		`a offset 20m`:             firstEvaluation - 20,
		`a @ 1800`:                 1800 / 60,
		`max_over_time(rate(a[5m])[20m:1m] offset 10m)`: oldestIn(5 + 20 + 10),
	} {
		p, _ := newPlan(t, fmt.Sprintf("groups: [{name: g, rules: [{record: a, expr: x}, {record: b, expr: a}, {record: r, expr: %q}]}]", expr))
		s, err := p.Evaluate(t.Context(), o, firstEvaluation*minute-1, 110*minute)
		require.NoError(t, err)
		if start == noWarning {
			require.Empty(t, s.Warnings, expr)
			continue
		}
		require.Contains(t, fmt.Sprint(s.Warnings), "--start="+timeutil.FormatMillis(start*minute), expr)
		s, err = p.Evaluate(t.Context(), o, firstSample*minute, 110*minute)
		require.NoError(t, err)
		require.Empty(t, s.Warnings, expr)
	}
}
