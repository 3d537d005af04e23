// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/prometheus/prometheus/util/teststorage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
	"github.com/deucaliondb/deucalion/query"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

const minute = int64(60_000)

var testParser = parser.NewParser(parser.Options{})

func engineOptions(maxSamples int) promql.EngineOpts {
	return promql.EngineOpts{MaxSamples: maxSamples, Timeout: time.Minute, EnableAtModifier: true, EnableNegativeOffset: true, Parser: testParser}
}

func newStorage(t *testing.T) *teststorage.TestStorage {
	return teststorage.New(t, func(o *tsdb.Options) { o.OutOfOrderTimeWindow, o.WALSegmentSize = window, -1 })
}

func newOptions(t *testing.T, db storage.Queryable, maxSamples int) Options {
	budget := readbudget.New(readbudget.Options{MaxWait: time.Minute, Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry()})
	t.Cleanup(func() { _ = budget.Close() })
	return Options{
		Engine: query.New(engineOptions(maxSamples), query.Options{Budget: budget}), Budget: budget, LookbackDelta: 5 * time.Minute,
		Memory: NewMemory(nil), Source: db, Stored: db, Cutoff: func(labels.Labels) int64 { return noTime }, Now: time.UnixMilli(10 * window),
	}
}

func newPlan(t *testing.T, file string) (*Plan, []rulestore.Group) {
	_, groups, err := rulestore.ParseFile("file", []byte(file))
	require.NoError(t, err)
	p, err := NewPlan(groups, config.DefaultGlobalConfig, testParser)
	require.NoError(t, err)
	return p, groups
}

func oneRule(t *testing.T, expr string) *Plan {
	p, _ := newPlan(t, fmt.Sprintf("groups: [{name: g, rules: [{record: r, expr: %q}]}]", expr))
	return p
}

func eachSample(t *testing.T, db storage.Queryable, mint, maxt int64, f func(labels.Labels, point)) {
	q, err := db.Querier(mint, maxt)
	require.NoError(t, err)
	defer q.Close()
	for set := q.Select(t.Context(), true, nil, labels.MustNewMatcher(labels.MatchNotEqual, "__name__", "")); set.Next(); {
		it := set.At().Iterator(nil)
		for typ := it.Next(); typ != chunkenc.ValNone; typ = it.Next() {
			var p point
			if typ == chunkenc.ValFloat {
				p.t, p.f = it.At()
			} else {
				p.t, p.h = it.AtFloatHistogram(nil)
			}
			f(set.At().Labels(), p)
		}
	}
}

func copySamples(t *testing.T, from storage.Queryable, to storage.AppendableV2, mint, maxt int64) {
	app := to.AppenderV2(t.Context())
	eachSample(t, from, mint, maxt, func(ls labels.Labels, p point) {
		_, err := app.Append(0, ls, 0, p.t, p.f, nil, p.h, storage.AOptions{})
		require.NoError(t, err)
	})
	require.NoError(t, app.Commit())
}

// dump returns the samples of each series as "minute=value".
func dump(t *testing.T, db storage.Queryable) map[string]string {
	all := map[string]string{}
	eachSample(t, db, 0, math.MaxInt64, func(ls labels.Labels, p point) {
		text := fmt.Sprint(p.f)
		if p.h != nil {
			text, p.f = fmt.Sprint(p.h, p.h.CounterResetHint == histogram.GaugeType), p.h.Sum
		}
		if value.IsStaleNaN(p.f) {
			text = "stale"
		}
		all[ls.String()] = strings.TrimSpace(fmt.Sprintf("%s %g=%s", all[ls.String()], float64(p.t)/float64(minute), text))
	})
	return all
}

const input = `load 30s
	x{i="a"} 0+3x40 1+7x60
	x{i="b"} 5+5x15 stale _x20 9+1x9 stale _x9 500+2x5
	x{i="c"} _x12 1 2 3 4 5 6 stale
	h {{count:2 sum:3 buckets:[1 1]}}+{{count:3 sum:4 buckets:[1 2]}}x30 {{count:1 sum:1 buckets:[1]}}+{{count:1 sum:1 buckets:[1]}}x20 stale
`

// Groups come before those that they read, so the backfill has to reorder them.
const ruleFile = `groups:
- name: across
  interval: 90s
  rules:
  - {record: across, expr: 'avg_over_time(total[10m]) + on () sum(copy)'}
  - {record: of_delayed, expr: delayed}
- name: delayed
  interval: 1m
  query_offset: 2m
  rules:
  - {record: delayed, expr: total + time()}
  - {record: ahead, expr: x offset -5m}
- name: limited
  interval: 1m
  limit: 2
  rules: [{record: limited, expr: x}]
- name: main
  interval: 1m
  labels: {team: a}
  rules:
  - {record: reads_later, expr: copy * 2}
  - {record: copy, expr: x, labels: {team: b}}
  - {record: total, expr: 'sum(rate(copy[3m]))'}
  - {record: itself, expr: (sum(itself) or vector(0)) + count(x)}
  - {record: ping, expr: sum(pong) + 1 or vector(1)}
  - {record: pong, expr: ping * 2}
  - {record: scalar, expr: time()}
  - {record: at, expr: 'x @ start() + rate(x[2m] @ end())'}
  - {record: fixed, expr: x @ 600}
  - {record: subquery, expr: 'max_over_time(rate(x[2m])[7m:50s])'}
  - {record: top, expr: 'topk(1, x)'}
  - {record: duplicate, expr: x, labels: {i: ""}}
  - {record: many_to_many, expr: x + on () x}
  - {record: shared, expr: 'x{i="a"}'}
  - {record: between, expr: sum(shared)}
  - {record: shared, expr: 'x{i="b"}'}
  - {record: histogram, expr: sum(h)}
  - {record: histogram_rate, expr: 'rate(histogram[4m])'}
  - {record: histogram_count, expr: 'histogram_count(increase(histogram[4m]))'}
`

// evaluateLive runs Prometheus's rule groups, from last to first, while the input arrives.
func evaluateLive(t *testing.T, raw storage.Queryable, groups []rulestore.Group, end int64) map[string]string {
	db := newStorage(t)
	opts := &rules.ManagerOptions{
		QueryFunc: rules.EngineQueryFunc(promql.NewEngine(engineOptions(1e6)), db), AppendableV2: db, Logger: slog.New(slog.DiscardHandler),
	}
	var live []*rules.Group
	for _, g := range groups {
		o := rules.GroupOptions{Name: g.Name, Interval: time.Duration(g.Interval), Limit: g.Limit, QueryOffset: (*time.Duration)(g.QueryOffset), Opts: opts}
		for _, r := range g.Rules {
			expr, err := testParser.ParseExpr(r.Expr)
			require.NoError(t, err)
			o.Rules = append(o.Rules, rules.NewRecordingRule(r.Record, expr, labels.FromMap(r.Labels)))
		}
		live = append([]*rules.Group{rules.NewGroup(o)}, live...)
	}
	for now := int64(0); now < 2*end; now += minute / 2 {
		copySamples(t, raw, db, now, now)
		for _, g := range live {
			at := now - g.QueryOffset().Milliseconds()
			if at >= 0 && at <= end && at%g.Interval().Milliseconds() == 0 {
				g.Eval(t.Context(), time.UnixMilli(now))
			}
		}
	}
	return dump(t, db)
}

func TestEqualsLiveEvaluation(t *testing.T) {
	const end = 45 * minute
	raw := promqltest.LoadedStorage(t, input)
	p, groups := newPlan(t, ruleFile)
	want := evaluateLive(t, raw, groups, end)
	for _, length := range []int64{end, minute, 7*minute + 1} {
		db := newStorage(t)
		copySamples(t, raw, db, 0, window)
		o := newOptions(t, db, 1e6)
		for next := int64(0); next <= end; {
			s, err := p.Evaluate(t.Context(), o, next, min(next+length, end))
			require.NoError(t, err)
			copySamples(t, s, db, 0, end)
			next = s.Next
		}
		require.Equal(t, want, dump(t, db), "slices of %d ms", length)

		again, err := p.Evaluate(t.Context(), o, 0, end)
		require.NoError(t, err)
		require.Empty(t, dump(t, again))
		require.Nil(t, again.Repair)
		var failed []string
		for _, r := range again.Rules {
			require.Positive(t, r.Existing, r.Record)
			if r.Failed > 0 {
				failed = append(failed, r.Record)
			}
		}
		require.Equal(t, []string{"limited", "duplicate", "many_to_many"}, failed)
	}
}

func TestFillsOnlyGaps(t *testing.T) {
	db := promqltest.LoadedStorage(t, `load 30s
		x{i="live"} 1 1 1 1 1 1 stale 1 1 1 1 1 1
		r{i="live"} _ _ _ 9 _ 9     _ 9
		x{i="same"} 1 1 1 1 1 1 stale
		r{i="same"} _ _ 9
	`)
	s, err := oneRule(t, "x").Evaluate(t.Context(), newOptions(t, db, 1e6), 0, 6*minute)
	require.NoError(t, err)
	require.Equal(t, map[string]string{
		`{__name__="r", i="live"}`: "0=1 1=1 5=1 6=1",
		`{__name__="r", i="same"}`: "0=1 2=1 3=stale",
	}, dump(t, s))
}

func TestFlappingLiveSeriesHasNoGaps(t *testing.T) {
	db := promqltest.LoadedStorage(t, `load 30s
		x{i="flaps"}   _ 1 1 stale _ _ 1 stale _ _ 1 1
		r{i="flaps"}   _ 1 _ stale _ _ _ _     _ _ _ 1
		x{i="removed"} _ 1x10
		r{i="removed"} _ 1 _ stale _ _ _ _     _ _ _ 1
	`)
	for _, start := range []int64{0, 3 * minute} {
		s, err := oneRule(t, "x").Evaluate(t.Context(), newOptions(t, db, 1e6), start, 6*minute)
		require.NoError(t, err)
		require.Equal(t, map[string]string{`{__name__="r", i="removed"}`: "3=1 4=1 5=1"}, dump(t, s))
	}
}

func TestOmitsExpiredAndRecentTimes(t *testing.T) {
	o := newOptions(t, newStorage(t), 1e6)
	o.Now, o.Cutoff = time.UnixMilli(5*minute+1), func(labels.Labels) int64 { return 3 * minute }
	s, err := oneRule(t, "1").Evaluate(t.Context(), o, 0, 5*minute)
	require.NoError(t, err)
	require.Equal(t, map[string]string{`{__name__="r"}`: "3=1 4=1"}, dump(t, s))
	require.EqualValues(t, 3, s.Rules[0].Expired)
}

func TestSplitsLargeQueries(t *testing.T) {
	db := promqltest.LoadedStorage(t, "load 1m\n x 1x99")
	s, err := oneRule(t, "x").Evaluate(t.Context(), newOptions(t, db, 10), 0, 99*minute)
	require.NoError(t, err)
	require.EqualValues(t, 100, s.Rules[0].Written)

	_, err = oneRule(t, "sum_over_time(x[1h])").Evaluate(t.Context(), newOptions(t, db, 10), 0, 99*minute)
	require.ErrorAs(t, err, new(promql.ErrTooManySamples))

	ctx, read := newOptions(t, db, 10).Budget.Begin(t.Context(), Path, "x")
	defer read.End()
	require.True(t, exceedsQueryLimit(readbudget.Reserve(ctx, math.MaxInt64)))
}

func TestSliceEndsAtMemoryLimit(t *testing.T) {
	// From the 20th minute on, each evaluation returns a new series with 32 KiB of labels.
	expr := fmt.Sprintf(`label_replace(count_values("t", vector(time()) >= 1200), "a", %q, "", "")`, strings.Repeat("a", 32<<10))
	const usable = 16 << 20
	o, policy := newOptions(t, newStorage(t), 1e6), memory.NewWithHeap(emptyHeap(memory.LimitFor(usable)))
	o.Memory = NewMemory(policy)
	s, err := oneRule(t, expr).Evaluate(t.Context(), o, 0, window)
	require.NoError(t, err)
	require.Positive(t, s.Next)
	require.Less(t, s.Rules[0].Written, int64(usable/memoryDivisor/(64<<10)))
	require.Equal(t, max(0, roundUp(s.Next, minute)/minute-20), s.Rules[0].Written)

	require.Less(t, policy.BurstAllowance(memory.Queries), usable-s.bytes/2)
	require.GreaterOrEqual(t, policy.BurstAllowance(memory.Queries), int64(usable-usable/memoryDivisor))
	o.Memory.Release()
	require.EqualValues(t, usable, policy.BurstAllowance(memory.Queries))
}

// emptyHeap is a heap with the given limit.
type emptyHeap int64

func (h emptyHeap) Limit() int64        { return int64(h) }
func (emptyHeap) Live() (int64, uint64) { return 0, 0 }
func (emptyHeap) Collect()              {}

// fakeSource returns no series, with a warning or an error.
type fakeSource struct {
	storage.LabelQuerier
	storage.SeriesSet
	warnings annotations.Annotations
	reads    []*readbudget.Read
}

func (f *fakeSource) Querier(int64, int64) (storage.Querier, error) { return f, nil }
func (*fakeSource) Close() error                                    { return nil }
func (f *fakeSource) Warnings() annotations.Annotations             { return f.warnings }

func (f *fakeSource) Select(ctx context.Context, _ bool, _ *storage.SelectHints, _ ...*labels.Matcher) storage.SeriesSet {
	f.reads = append(f.reads, readbudget.FromContext(ctx))
	return f
}

func TestIncompleteInputFails(t *testing.T) {
	o, down := newOptions(t, newStorage(t), 1e6), errors.New("down")
	for _, source := range []*fakeSource{
		{SeriesSet: storage.ErrSeriesSet(down)},
		{SeriesSet: storage.EmptySeriesSet(), warnings: annotations.New().Add(down)},
	} {
		o.Source = source
		_, err := oneRule(t, "absent(x)").Evaluate(t.Context(), o, 0, minute)
		require.ErrorContains(t, err, "down")
	}
}

func TestSliceTakesFewOrdinaryQueries(t *testing.T) {
	source := &fakeSource{SeriesSet: storage.EmptySeriesSet()}
	s, err := oneRule(t, "absent(x)").Evaluate(t.Context(), newOptions(t, source, 1e6), 0, 2*window)
	require.NoError(t, err)
	require.Equal(t, window, s.Next)
	require.Less(t, len(source.reads), 30)
	require.Greater(t, len(source.reads), int(window/minute/maxSteps))
	for _, read := range source.reads {
		require.False(t, read.IsRule(), "a backfill must not compete with alerts")
	}
}
