// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package split

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/prometheus/prometheus/util/logging"
	"github.com/prometheus/prometheus/util/teststorage"
	"github.com/stretchr/testify/require"
)

func options() promql.EngineOpts {
	return promql.EngineOpts{
		MaxSamples: 1e6, Timeout: time.Minute, LookbackDelta: 5 * time.Minute, EnableAtModifier: true, EnableNegativeOffset: true,
		Parser:                   parser.NewParser(parser.Options{EnableExperimentalFunctions: true, EnableBinopFillModifiers: true}),
		NoStepSubqueryIntervalFn: func(int64) int64 { return 60_000 },
	}
}

// begin is the start of the test data, which covers one day.
var begin = time.UnixMilli(1_700_000_000_000)

// randomData returns a TSDB with gauges, counters, and classic and native histograms, all with gaps
// and resets.
func randomData(t *testing.T, r *rand.Rand) storage.Queryable {
	db := teststorage.New(t)
	a := db.Appender(t.Context())
	for i := range 60 {
		name := []string{"gauge", "a_total", "b_total", "seconds_bucket", "native"}[i%5]
		ls := labels.FromStrings("__name__", name, "i", fmt.Sprint(i), "job", fmt.Sprint(i%3), "le", []string{"0.1", "1", "5", "+Inf"}[i/5%4])
		v := 0.0
		for at := begin.UnixMilli() + r.Int64N(15_000); at < begin.UnixMilli()+86_400_000; at += 60_000 {
			if r.IntN(300) == 0 {
				at += r.Int64N(3 * 3600_000)
				v = 0
			}
			v += r.Float64() * 10
			var err error
			switch {
			case name == "native" && r.IntN(20) > 0:
				_, err = a.AppendHistogram(0, ls, at, tsdbutil.GenerateTestHistogram(int64(v)), nil)
			case r.IntN(200) == 0:
				_, err = a.Append(0, ls, at, math.Float64frombits(value.StaleNaN))
			case name == "gauge":
				_, err = a.Append(0, ls, at, r.NormFloat64())
			default:
				_, err = a.Append(0, ls, at, v)
			}
			require.NoError(t, err)
		}
	}
	for i := range 12 { // Classic histograms with consistent buckets.
		ls := labels.FromStrings("__name__", "whole_bucket", "job", fmt.Sprint(i%3), "le", []string{"0.1", "1", "5", "+Inf"}[i/3])
		for n := range int64(1440) {
			_, err := a.Append(0, ls, begin.UnixMilli()+n*60_000, float64(n*n*int64(i/3+1)))
			require.NoError(t, err)
		}
	}
	require.NoError(t, a.Commit())
	return storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) {
		q, err := db.Querier(mint, maxt)
		return sharingQuerier{q}, err
	})
}

// sharingQuerier loads the samples of each series into a slice, so that the series implement
// Shared.
type sharingQuerier struct{ storage.Querier }

func (s sharingQuerier) Select(ctx context.Context, sorted bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	return &sharedSet{s.Querier.Select(ctx, sorted, h, ms...)}
}

type sharedSet struct{ storage.SeriesSet }

func (s *sharedSet) At() storage.Series {
	found := s.SeriesSet.At()
	all, err := storage.ExpandSamplesWithoutReplacingNaNs(found.Iterator(nil), nil)
	if err != nil {
		panic(err)
	}
	return sharedSeries{storage.NewListSeries(found.Labels(), all), all}
}

type sharedSeries struct {
	storage.Series
	all []chunks.Sample
}

func (s sharedSeries) From(t int64) storage.Series {
	i := slices.IndexFunc(s.all, func(x chunks.Sample) bool { return x.T() >= t })
	if i < 0 {
		i = len(s.all)
	}
	return storage.NewListSeries(s.Labels(), s.all[i:])
}

// splittableQueries can be split. The list avoids sums over functions of instant vectors, because
// the engine adds those in random order.
var splittableQueries = []string{
	`gauge`, `-gauge`, `gauge offset 10m`, `gauge > 0`, `rate(a_total[5m])`, `sum(rate({__name__=~"a_total|b_total"}[7m]))`, `sum by (job) (gauge)`,
	`avg without (i) (increase(b_total[20m]))`, `histogram_quantile(0.9, sum by (le, job) (rate(seconds_bucket[10m])))`, `topk(2, gauge)`,
	`histogram_quantile(0.9, seconds_bucket)`, `histogram_quantile(0.9, sum by (le, job) (rate(whole_bucket[10m])))`, `histogram_quantile(0.5, rate(native[10m]))`, `native`, `histogram_count(native)`, `rate(native[1h])`,
	`gauge + on (i) group_left gauge`, `a_total and on (job) b_total`, `a_total or gauge`, `gauge / ignoring (i) group_left sum by (job, le) (gauge)`,
	`absent(gauge{i="0"})`, `absent_over_time(gauge{i="5"}[5m])`, `label_replace(gauge, "x", "$1", "i", "(.).*")`, `timestamp(gauge)`, `last_over_time(gauge[3m])`,
	`quantile_over_time(0.3, gauge[30m])`, `deriv(gauge[10m])`, `count_values("v", round(gauge))`, `quantile(0.7, gauge)`, `time() - timestamp(a_total)`,
	`max_over_time(gauge[step()])`, `sum(gauge) + scalar(sum(gauge{i="10"}))`, `stddev(gauge)`, `vector(1) + on () sum(gauge)`, `irate(a_total[5m])`, `rate(gauge[5m])`,
	`changes(a_total[30m])`, `resets(a_total[30m])`, `predict_linear(gauge[30m], 600)`, `limitk(3, gauge)`, `sort(gauge)`, `histogram_avg(rate(native[10m]))`,
}

// unsplittableQueries must not be split.
var unsplittableQueries = []string{
	`gauge @ end()`, `sum(gauge @ start())`, `max_over_time(gauge[1h:5m])`, `quantile(scalar(gauge{i="0"}), gauge)`, `rate(a_total[10h])`, `vector(1)`, `time()`,
	`topk(scalar(count(gauge)) / 10, gauge)`, `gauge + gauge @ 1700000000`,
}

// outcome is everything about a query's result that a client can observe.
type outcome struct {
	value, err, samples string
	warnings            []string
}

func run(t *testing.T, e promql.QueryEngine, data storage.Queryable, text string, start, end time.Time, step time.Duration, limit int) outcome {
	q, err := e.NewRangeQuery(t.Context(), data, nil, text, start, end, step)
	require.NoError(t, err, text)
	defer q.Close()
	if p, ok := q.(*Query); ok {
		p.Most = limit
	}
	before := *q.Statement().(*parser.EvalStmt)
	r := q.Exec(t.Context())
	require.Equal(t, before, *q.Statement().(*parser.EvalStmt))
	s := q.Stats().Samples
	out := outcome{samples: fmt.Sprint(s.TotalSamples, s.TotalSeries)}
	warnings, infos := r.Warnings.AsStrings(text, 0, 0)
	out.warnings = slices.Concat(warnings, infos)
	slices.Sort(out.warnings)
	if r.Err != nil {
		out.err = r.Err.Error()
		return out
	}
	var b strings.Builder
	for _, s := range r.Value.(promql.Matrix) {
		fmt.Fprintln(&b, s.Metric)
		for _, p := range s.Floats {
			fmt.Fprintf(&b, "%d %x\n", p.T, p.F) // Exact, except for the payload of a NaN.
		}
		for _, p := range s.Histograms {
			fmt.Fprintln(&b, p.T, p.H.TestExpression(), p.H.CounterResetHint)
		}
	}
	out.value = b.String()
	return out
}

// requireSameOutcome compares two outcomes, and reports only the first line that differs.
func requireSameOutcome(t *testing.T, unsplit, split outcome, format string, args ...any) {
	t.Helper()
	a, b := strings.Split(unsplit.value, "\n"), strings.Split(split.value, "\n")
	for i := range min(len(a), len(b)) {
		require.Equal(t, a[i], b[i], fmt.Sprintf(format, args...))
	}
	unsplit.value, split.value = fmt.Sprint(len(a)), fmt.Sprint(len(b))
	require.Equal(t, unsplit, split, fmt.Sprintf(format, args...))
}

// A split query has the same result, warnings and statistics as the unsplit query, bit for bit.
func TestSplitMatchesUnsplit(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	data := randomData(t, r)
	e := New(options())
	for _, text := range slices.Concat(splittableQueries, unsplittableQueries) {
		for range 2 {
			start := begin.Add(time.Duration(r.Int64N(int64(12 * time.Hour))))
			step := time.Duration(1+r.Int64N(600_000)) * time.Millisecond
			end := start.Add(time.Duration(r.Int64N(200)) * step)
			unsplit := run(t, e.Engine, data, text, start, end, step, 0)
			for _, limit := range []int{1, 2, 5} {
				requireSameOutcome(t, unsplit, run(t, e, data, text, start, end, step, limit), "%s from %s to %s, step %s, in %d subranges", text, start, end, step, limit)
			}
		}
	}
}

func TestWhichQueriesAreSplit(t *testing.T) {
	e := New(options())
	subranges := func(text string) int {
		q, err := e.NewRangeQuery(t.Context(), nil, nil, text, begin, begin.Add(5*time.Hour), 5*time.Minute)
		require.NoError(t, err)
		q.(*Query).Most = 2
		return len(q.(*Query).subranges(q.Statement().(*parser.EvalStmt)))
	}
	for _, text := range splittableQueries {
		require.Equal(t, 2, subranges(text), text)
	}
	for _, text := range unsplittableQueries {
		require.Zero(t, subranges(text), text)
	}
}

// A split query fails with the same errors as the unsplit query, even if only the full range
// exceeds the sample limit.
func TestErrors(t *testing.T) {
	data := randomData(t, rand.New(rand.NewPCG(3, 4)))
	end := begin.Add(24 * time.Hour)
	for _, text := range []string{`gauge + on (job) gauge`, `label_replace(label_replace(gauge, "i", "", "", ""), "le", "", "", "")`, `label_replace(gauge, "x", "", "i", "(")`} {
		e := New(options())
		unsplit := run(t, e.Engine, data, text, begin, end, time.Minute, 0)
		require.NotEmpty(t, unsplit.err, text)
		require.Equal(t, unsplit, run(t, e, data, text, begin, end, time.Minute, 4))
	}
	o := options()
	for _, text := range []string{`rate(a_total[5m])`, `sum(gauge)`, `gauge * 2`} {
		for limit := 6000; limit < 60_000; limit += 9000 {
			o.MaxSamples = limit
			e := New(o)
			requireSameOutcome(t, run(t, e.Engine, data, text, begin, end, time.Minute, 0), run(t, e, data, text, begin, end, time.Minute, 2), "%s with %d samples", text, limit)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	e := New(options())
	q, err := e.NewRangeQuery(ctx, storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) {
		cancel()
		return data.Querier(mint, maxt)
	}), nil, `sum(gauge)`, begin, end, time.Minute)
	require.NoError(t, err)
	q.(*Query).Most = 2
	require.ErrorAs(t, q.Exec(ctx).Err, new(promql.ErrQueryCanceled))
}

// splittingEngine splits every query that can be split.
type splittingEngine struct{ *Engine }

func (c splittingEngine) NewRangeQuery(ctx context.Context, data storage.Queryable, o promql.QueryOpts, text string, start, end time.Time, step time.Duration) (promql.Query, error) {
	q, err := c.Engine.NewRangeQuery(ctx, data, o, text, start, end, step)
	if err == nil {
		q.(*Query).Most = 3
	}
	return q, err
}

type sharingStorage struct{ storage.Storage }

func (s sharingStorage) Querier(mint, maxt int64) (storage.Querier, error) {
	q, err := s.Storage.Querier(mint, maxt)
	return sharingQuerier{q}, err
}

// Prometheus's own PromQL tests pass with subranges as short as two steps.
func TestPromQL(t *testing.T) {
	o := options()
	o.Parser, o.EnableDelayedNameRemoval, o.UseStartTimestamps = parser.NewParser(promqltest.TestParserOpts), true, true
	e := New(o)
	e.minSteps = 2
	promqltest.RunBuiltinTestsWithStorage(t, splittingEngine{e}, func(t testing.TB) storage.Storage { return sharingStorage{promqltest.NewBuiltinTestStorage(t)} })
}

// Wherever peak samples are reported, they are those of the unsplit query.
func TestPeakSamples(t *testing.T) {
	data := randomData(t, rand.New(rand.NewPCG(5, 6)))
	e := New(options())
	peak := func(ctx context.Context, e promql.QueryEngine) int {
		q, err := e.NewRangeQuery(ctx, data, nil, `rate(a_total[10m])`, begin, begin.Add(12*time.Hour), time.Minute)
		require.NoError(t, err)
		defer q.Close()
		require.NoError(t, q.Exec(ctx).Err)
		return q.Stats().Samples.PeakSamples
	}
	unsplit := peak(t.Context(), e.Engine)
	require.Greater(t, peak(t.Context(), splittingEngine{e}), unsplit)
	require.Equal(t, unsplit, peak(WithoutSplitting(t.Context()), splittingEngine{e}))
	l, err := logging.NewJSONFileLogger(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	e.SetQueryLogger(l)
	defer e.SetQueryLogger(nil)
	require.Equal(t, unsplit, peak(t.Context(), splittingEngine{e}))
}
