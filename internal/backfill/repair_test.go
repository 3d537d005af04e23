// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"math"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/teststorage"
	"github.com/stretchr/testify/require"
)

// backfillSlices backfills a list of rules up to minute 45 in short slices, like a client.
func backfillSlices(t *testing.T, db *teststorage.TestStorage, rules string, start int64) *State {
	const end = 45 * minute
	p, _ := newPlan(t, "groups: [{name: g, rules: ["+rules+"]}]")
	o := newOptions(t, db, 1e6)
	for start <= end {
		s, err := p.Evaluate(t.Context(), o, start, min(start+7*minute, end))
		require.NoError(t, err)
		copySamples(t, s, db, 0, end)
		start = s.Next
		o.Previous, err = p.ParseState(s.State)
		require.NoError(t, err)
	}
	return o.Previous
}

// without copies db, because a tombstone in Prometheus's head would hide later writes too.
func without(t *testing.T, db storage.Queryable, deleted []deletion) *teststorage.TestStorage {
	rest := newStorage(t)
	app := rest.AppenderV2(t.Context())
	eachSample(t, db, 0, math.MaxInt64, func(ls labels.Labels, p point) {
		if !slices.ContainsFunc(deleted, func(d deletion) bool { return d.From <= p.t && p.t <= d.To && d.matches(ls) }) {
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
	require.Nil(t, backfillSlices(t, clean, rules, 0).repair())
	require.Nil(t, backfillSlices(t, db, rules, 20*minute).repair())
	state := backfillSlices(t, db, rules, 0)
	require.Empty(t, state.repair().Surplus)

	var deleted []deletion
	for _, d := range state.Damage {
		deleted = append(deleted, d.Wrong.List...)
	}
	db = without(t, db, deleted)
	require.Nil(t, backfillSlices(t, db, rules, state.repair().Start).repair())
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
	repair := backfillSlices(t, db, "{record: r, expr: x}, {record: total, expr: sum(x) or vector(0)}", 0).repair()
	require.Equal(t, &Repair{
		Start:   20 * minute,
		Deletes: []string{`deucalion delete-series --start=1970-01-01T00:20:00Z --end=1970-01-01T00:30:00Z --match='{__name__="r",i="a"}'`},
		Surplus: []string{`deucalion delete-series --start=1970-01-01T00:20:00Z --end=1970-01-01T00:25:00Z --match='{__name__="r",i="it'\''s"}'`},
	}, repair)
}

func TestRejectsStateOfOtherRules(t *testing.T) {
	state := oneRule(t, "x").stateAt(nil, 0).encode()
	_, err := oneRule(t, "y").ParseState(state)
	require.ErrorContains(t, err, "the rules have changed")
	_, err = oneRule(t, "x").ParseState(state[1:])
	require.ErrorContains(t, err, "invalid parameter")
}
