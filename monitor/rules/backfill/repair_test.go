// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/teststorage"
	"github.com/stretchr/testify/require"
)

// backfillSlices backfills a list of rules up to minute 45 in short slices, like a client.
func backfillSlices(t *testing.T, db *teststorage.TestStorage, rules string, start int64) (repair *Repair) {
	const end = 45 * minute
	p, _ := newPlan(t, "groups: [{name: g, rules: ["+rules+"]}]")
	o := newOptions(t, db, 1e6)
	for start <= end {
		s, err := p.Evaluate(t.Context(), o, start, min(start+7*minute, end))
		require.NoError(t, err)
		copySamples(t, s, db, 0, end)
		start, repair = s.Next, s.Repair
		o.Previous, err = p.ParseState(s.State)
		require.NoError(t, err)
	}
	return repair
}

// without runs deletes on a copy, because a tombstone in Prometheus's head would hide later writes.
func without(t *testing.T, db storage.Queryable, commands []string) *teststorage.TestStorage {
	type filter func(labels.Labels, int64) bool
	var deleted []filter
	argument := regexp.MustCompile(`--\w+='?([^' ]+)`)
	for _, command := range commands {
		args := argument.FindAllStringSubmatch(command, -1)
		from, err := time.Parse(time.RFC3339, args[0][1])
		require.NoError(t, err)
		to, err := time.Parse(time.RFC3339, args[1][1])
		require.NoError(t, err)
		for _, arg := range args[2:] {
			ms, err := testParser.ParseMetricSelector(arg[1])
			require.NoError(t, err)
			deleted = append(deleted, func(ls labels.Labels, at int64) bool {
				return from.UnixMilli() <= at && at <= to.UnixMilli() && labels.Selector(ms).Matches(ls)
			})
		}
	}
	rest := newStorage(t)
	app := rest.AppenderV2(t.Context())
	eachSample(t, db, 0, math.MaxInt64, func(ls labels.Labels, p point) {
		if !slices.ContainsFunc(deleted, func(selects filter) bool { return selects(ls, p.t) }) {
			_, err := app.Append(0, ls, 0, p.t, p.f, nil, p.h, storage.AOptions{})
			require.NoError(t, err)
		}
	})
	require.NoError(t, app.Commit())
	return rest
}

func TestOneRepairEqualsCleanBackfill(t *testing.T) {
	const rules = `{record: a, expr: x}, {record: ha, expr: h},
		{record: mean, expr: 'avg_over_time(a[30d])'},
		{record: chained, expr: 'sum(max_over_time(mean[9m]))'},
		{record: filtered, expr: 'mean > 70 < 100'},
		{record: fallback, expr: 'a offset 10m or on () vector(0)'},
		{record: itself, expr: '(sum(itself) or vector(0)) + 1'},
		{record: histogram, expr: 'sum_over_time(ha[1h])'},
		{record: shared, expr: 'sum(mean)'}, {record: shared, expr: x}`
	// Live results interrupt one series, and accompany the others.
	raw := promqltest.LoadedStorage(t, input+`	mean{i="a"} _x51 7 _ 7 _ 7
	mean{i="a",j="live"} _x61 8 _ 8 _ 8 _ 8
`)
	clean, db := without(t, raw, nil), without(t, raw, nil)
	require.Nil(t, backfillSlices(t, clean, rules, 0))
	require.Nil(t, backfillSlices(t, db, rules, 20*minute))
	repair := backfillSlices(t, db, rules, 0)
	require.Empty(t, repair.Decisions)

	db = without(t, db, repair.Deletes)
	require.Nil(t, backfillSlices(t, db, rules, repair.Start))
	got := dump(t, db)
	for series, want := range dump(t, clean) {
		require.Equal(t, want, got[series], series)
		delete(got, series)
	}
	require.Empty(t, got)
}

func TestRepairSparesSamplesThatItCannotRestore(t *testing.T) {
	db := without(t, promqltest.LoadedStorage(t, `load 1m
		x{i="a"} _x20 1x30
		r{i="a"} 2x30
		r{i="it's"} 2x25
		total 2x15
	`), nil)
	repair := backfillSlices(t, db, "{record: r, expr: x}, {record: total, expr: sum(x) or vector(0)}", 0)
	require.Empty(t, repair.Deletes)
	require.Equal(t, 20*minute, repair.Start)
	require.Equal(t, []string{
		`deucalion delete-series --dry-run --start=1970-01-01T00:20:00Z --end=1970-01-01T00:25:00Z --match='{__name__="r",i="it'\''s"}'`,
		`deucalion delete-series --dry-run --start=1970-01-01T00:20:00Z --end=1970-01-01T00:30:00Z --match='{__name__="r",i="a"}'`,
	}, previews(repair))
}

func previews(repair *Repair) (commands []string) {
	for _, d := range repair.Decisions {
		commands = append(commands, d.Previews...)
	}
	return commands
}

func TestNoDeleteWithoutProof(t *testing.T) {
	const direct, indirect = "{record: r, expr: x}", "{record: a, expr: x}, {record: r, expr: a}"
	for name, c := range map[string]struct{ stored, rules, want string }{
		"other series":                 {`r{i="2"} 7x45`, direct, "does not return 1"},
		"other series, through a rule": {`r{i="2"} 7x45`, indirect, "does not return 1"},
		"other values":                 {`r{i="1"} 7x45`, direct, "unknown origin"},
		"other values, through a rule": {`r{i="1"} 7x45`, indirect, "unknown origin"},
		"deleted input":                {`r{i="1"} _ 180x44`, "{record: r, expr: 'increase(x[3h])'}, {record: s, expr: r}", "unknown origin"},
	} {
		db := without(t, promqltest.LoadedStorage(t, "load 1m\n x{i=\"1\"} 100+1x45\n "+c.stored), nil)
		repair := backfillSlices(t, db, c.rules, 0)
		require.Empty(t, repair.Deletes, name)
		require.Contains(t, repair.Decisions[0].Text, c.want, name)
	}
}

func TestDecisionsRepairChangedRules(t *testing.T) {
	var load strings.Builder
	for i := range maxDeletions + 1 {
		fmt.Fprintf(&load, " x{pod=\"%d\"} 1+1x45\n", i)
	}
	raw := promqltest.LoadedStorage(t, "load 1m\n"+load.String())
	const labeled = "{record: a, expr: sum(x), labels: {e: %s}}, {record: s, expr: sum(a)}"
	for name, c := range map[string]struct {
		before, after string
		selectors     int
	}{
		"label":       {fmt.Sprintf(labeled, "prd"), fmt.Sprintf(labeled, "prod"), 2},
		"interval":    {"{record: a, expr: sum(x)}", "]}, {name: slow, interval: 5m, rules: [{record: a, expr: sum(x) * 2}", 1},
		"aggregation": {"{record: a, expr: x}", "{record: a, expr: sum(x)}", 1},
	} {
		clean, db := without(t, raw, nil), without(t, raw, nil)
		backfillSlices(t, clean, c.after, 0)
		backfillSlices(t, db, c.before, 18*minute)
		repair := backfillSlices(t, db, c.after, 0)
		require.Empty(t, repair.Deletes, name)
		require.Equal(t, c.selectors, strings.Count(fmt.Sprint(previews(repair)), "--match"), name)
		db = without(t, db, previews(repair))
		require.Nil(t, backfillSlices(t, db, c.after, repair.Start), name)
		require.Equal(t, dump(t, clean), dump(t, db), name)
	}
}

func TestRejectsStateOfOtherRules(t *testing.T) {
	state := oneRule(t, "x").stateAt(nil, 0).encode()
	_, err := oneRule(t, "y").ParseState(state)
	require.ErrorContains(t, err, "the rules have changed")
	_, err = oneRule(t, "x").ParseState(state[1:])
	require.ErrorContains(t, err, "invalid parameter")
}
