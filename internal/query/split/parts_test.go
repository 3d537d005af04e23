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

// begin is when the data begins, which lasts for a day.
var begin = time.UnixMilli(1_700_000_000_000)

// random is a TSDB with gauges, counters, buckets and histograms that come, stop, and begin again.
func random(t *testing.T, r *rand.Rand) storage.Queryable {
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
	for i := range 12 { // buckets that fit together
		ls := labels.FromStrings("__name__", "whole_bucket", "job", fmt.Sprint(i%3), "le", []string{"0.1", "1", "5", "+Inf"}[i/3])
		for n := range int64(1440) {
			_, err := a.Append(0, ls, begin.UnixMilli()+n*60_000, float64(n*n*int64(i/3+1)))
			require.NoError(t, err)
		}
	}
	require.NoError(t, a.Commit())
	return storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) {
		q, err := db.Querier(mint, maxt)
		return sharing{q}, err
	})
}

// sharing has series that can be shared: their samples are in lists.
type sharing struct{ storage.Querier }

func (s sharing) Select(ctx context.Context, sorted bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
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

// expressions have their steps apart from each other. The engine itself sums up in a random order what functions of instant vectors give.
var expressions = []string{
	`gauge`, `-gauge`, `gauge offset 10m`, `gauge > 0`, `rate(a_total[5m])`, `sum(rate({__name__=~"a_total|b_total"}[7m]))`, `sum by (job) (gauge)`,
	`avg without (i) (increase(b_total[20m]))`, `histogram_quantile(0.9, sum by (le, job) (rate(seconds_bucket[10m])))`, `topk(2, gauge)`,
	`histogram_quantile(0.9, seconds_bucket)`, `histogram_quantile(0.9, sum by (le, job) (rate(whole_bucket[10m])))`, `histogram_quantile(0.5, rate(native[10m]))`, `native`, `histogram_count(native)`, `rate(native[1h])`,
	`gauge + on (i) group_left gauge`, `a_total and on (job) b_total`, `a_total or gauge`, `gauge / ignoring (i) group_left sum by (job, le) (gauge)`,
	`absent(gauge{i="0"})`, `absent_over_time(gauge{i="5"}[5m])`, `label_replace(gauge, "x", "$1", "i", "(.).*")`, `timestamp(gauge)`, `last_over_time(gauge[3m])`,
	`quantile_over_time(0.3, gauge[30m])`, `deriv(gauge[10m])`, `count_values("v", round(gauge))`, `quantile(0.7, gauge)`, `time() - timestamp(a_total)`,
	`max_over_time(gauge[step()])`, `sum(gauge) + scalar(sum(gauge{i="10"}))`, `stddev(gauge)`, `vector(1) + on () sum(gauge)`, `irate(a_total[5m])`, `rate(gauge[5m])`,
	`changes(a_total[30m])`, `resets(a_total[30m])`, `predict_linear(gauge[30m], 600)`, `limitk(3, gauge)`, `sort(gauge)`, `histogram_avg(rate(native[10m]))`,
}

// dependent have to be left whole.
var dependent = []string{
	`gauge @ end()`, `sum(gauge @ start())`, `max_over_time(gauge[1h:5m])`, `quantile(scalar(gauge{i="0"}), gauge)`, `rate(a_total[10h])`, `vector(1)`, `time()`,
	`topk(scalar(count(gauge)) / 10, gauge)`, `gauge + gauge @ 1700000000`,
}

// outcome is all that somebody sees of a query.
type outcome struct {
	value, err, samples string
	warnings            []string
}

func run(t *testing.T, e promql.QueryEngine, data storage.Queryable, text string, start, end time.Time, step time.Duration, most int) outcome {
	q, err := e.NewRangeQuery(t.Context(), data, nil, text, start, end, step)
	require.NoError(t, err, text)
	defer q.Close()
	if p, ok := q.(*Query); ok {
		p.Most = most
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
			fmt.Fprintf(&b, "%d %x\n", p.T, math.Float64bits(p.F))
		}
		for _, p := range s.Histograms {
			fmt.Fprintln(&b, p.T, p.H.TestExpression(), p.H.CounterResetHint)
		}
	}
	out.value = b.String()
	return out
}

// same shows only the first line that differs.
func same(t *testing.T, whole, cut outcome, format string, args ...any) {
	t.Helper()
	a, b := strings.Split(whole.value, "\n"), strings.Split(cut.value, "\n")
	for i := range min(len(a), len(b)) {
		require.Equal(t, a[i], b[i], fmt.Sprintf(format, args...))
	}
	whole.value, cut.value = fmt.Sprint(len(a)), fmt.Sprint(len(b))
	require.Equal(t, whole, cut, fmt.Sprintf(format, args...))
}

// A query in parts has the result, the warnings and the statistics of the same query in one piece, bit for bit.
func TestSplitMatchesUnsplit(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	data := random(t, r)
	e := New(options())
	for _, text := range slices.Concat(expressions, dependent) {
		for range 2 {
			start := begin.Add(time.Duration(r.Int64N(int64(12 * time.Hour))))
			step := time.Duration(1+r.Int64N(600_000)) * time.Millisecond
			end := start.Add(time.Duration(r.Int64N(200)) * step)
			whole := run(t, e.Engine, data, text, start, end, step, 0)
			for _, most := range []int{2, 5} {
				same(t, whole, run(t, e, data, text, start, end, step, most), "%s from %s to %s, step %s, in %d parts", text, start, end, step, most)
			}
		}
	}
}

func TestWhatIsCut(t *testing.T) {
	e := New(options())
	cuts := func(text string) int {
		q, err := e.NewRangeQuery(t.Context(), nil, nil, text, begin, begin.Add(5*time.Hour), 5*time.Minute)
		require.NoError(t, err)
		q.(*Query).Most = 2
		return len(q.(*Query).cuts(q.Statement().(*parser.EvalStmt)))
	}
	for _, text := range expressions {
		require.Equal(t, 2, cuts(text), text)
	}
	for _, text := range dependent {
		require.Zero(t, cuts(text), text)
	}
}

// Errors are those of the query in one piece, and a limit that only the whole query exceeds holds.
func TestErrors(t *testing.T) {
	data := random(t, rand.New(rand.NewPCG(3, 4)))
	end := begin.Add(24 * time.Hour)
	for _, text := range []string{`gauge + on (job) gauge`, `label_replace(label_replace(gauge, "i", "", "", ""), "le", "", "", "")`, `label_replace(gauge, "x", "", "i", "(")`} {
		e := New(options())
		whole := run(t, e.Engine, data, text, begin, end, time.Minute, 0)
		require.NotEmpty(t, whole.err, text)
		require.Equal(t, whole, run(t, e, data, text, begin, end, time.Minute, 4))
	}
	o := options()
	for _, text := range []string{`rate(a_total[5m])`, `sum(gauge)`, `gauge * 2`} {
		for most := 6000; most < 60_000; most += 9000 {
			o.MaxSamples = most
			e := New(o)
			same(t, run(t, e.Engine, data, text, begin, end, time.Minute, 0), run(t, e, data, text, begin, end, time.Minute, 2), "%s with %d samples", text, most)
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

// cutting is an engine that cuts whatever it can.
type cutting struct{ *Engine }

func (c cutting) NewRangeQuery(ctx context.Context, data storage.Queryable, o promql.QueryOpts, text string, start, end time.Time, step time.Duration) (promql.Query, error) {
	q, err := c.Engine.NewRangeQuery(ctx, data, o, text, start, end, step)
	if err == nil {
		q.(*Query).Most = 3
	}
	return q, err
}

type sharingStorage struct{ storage.Storage }

func (s sharingStorage) Querier(mint, maxt int64) (storage.Querier, error) {
	q, err := s.Storage.Querier(mint, maxt)
	return sharing{q}, err
}

// Prometheus's own tests hold for queries in parts of two steps.
func TestPromQL(t *testing.T) {
	o := options()
	o.Parser, o.EnableDelayedNameRemoval, o.UseStartTimestamps = parser.NewParser(promqltest.TestParserOpts), true, true
	e := New(o)
	e.least = 2
	promqltest.RunBuiltinTestsWithStorage(t, cutting{e}, func(t testing.TB) storage.Storage { return sharingStorage{promqltest.NewBuiltinTestStorage(t)} })
}

// Who is told how many samples a query had in memory at once hears what it takes in one piece.
func TestPeakSamples(t *testing.T) {
	data := random(t, rand.New(rand.NewPCG(5, 6)))
	e := New(options())
	peak := func(ctx context.Context, e promql.QueryEngine) int {
		q, err := e.NewRangeQuery(ctx, data, nil, `rate(a_total[10m])`, begin, begin.Add(12*time.Hour), time.Minute)
		require.NoError(t, err)
		defer q.Close()
		require.NoError(t, q.Exec(ctx).Err)
		return q.Stats().Samples.PeakSamples
	}
	whole := peak(t.Context(), e.Engine)
	require.Greater(t, peak(t.Context(), cutting{e}), whole)
	require.Equal(t, whole, peak(Whole(t.Context()), cutting{e}))
	l, err := logging.NewJSONFileLogger(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	e.SetQueryLogger(l)
	defer e.SetQueryLogger(nil)
	require.Equal(t, whole, peak(t.Context(), cutting{e}))
}
