// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/query/split"
	"github.com/deucaliondb/deucalion/internal/testkit/testseed"
)

const (
	streamInterval = 15_000
	streamSamples  = 900
)

func oneOf[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// nextStreamSample returns the sample that follows x. Only the metrics "odd" and "mixed" have
// special values and histograms, so that most queries are not left to the engine.
func nextStreamSample(r *rand.Rand, name string, x Sample) Sample {
	x.ST, x.H = 0, nil
	switch n := r.IntN(100); {
	case n < 1:
		x.V = math.Float64frombits(value.StaleNaN)
	case n < 2, math.IsNaN(x.V), math.Abs(x.V) > 1e300: // A counter reset.
		x.V, x.ST = r.Float64(), oneOf(r, 0, x.T-1000)
	case n < 8 && name == "odd":
		x.V = oneOf(r, math.NaN(), math.Inf(1), math.Inf(-1), math.MaxFloat64, 0, math.Copysign(0, -1))
	case n < 3 && name == "mixed":
		x.V, x.H = 0, tsdbutil.GenerateTestHistogram(int64(x.V))
	case name == "gauge":
		x.V = r.NormFloat64() * 1e6
	case n < 70:
		x.V += r.Float64() * 100
	}
	return x
}

// fillForStreams writes series with gaps, jitter, late samples and deletes to blocks and memtables.
func fillForStreams(x *tester, r *rand.Rand) {
	type feed struct {
		Ref
		labels.Labels
		Sample
		resumes int64
		late    []Sample
	}
	var feeds []*feed
	for _, name := range []string{"a_total", "b_total", "gauge", "odd", "mixed"} {
		for i := range 6 {
			ls := labels.FromStrings("__name__", name, "i", fmt.Sprint(i+r.IntN(2)*6), "job", fmt.Sprint(i%3), "le", []string{"1", "+Inf"}[i/3])
			feeds = append(feeds, &feed{Labels: ls, resumes: r.Int64N(40)})
		}
	}
	for round := range int64(streamSamples) {
		a := x.Appender()
		for i, f := range feeds {
			if r.IntN(400) == 0 {
				f.resumes = round + r.Int64N(200)
			}
			if round < f.resumes {
				continue
			}
			f.T = base + round*streamInterval + int64(i%2)*r.Int64N(50)
			if f.Sample = nextStreamSample(r, f.Get("__name__"), f.Sample); i%5 == 0 && r.IntN(100) == 0 {
				f.late = append(f.late, f.Sample)
			} else if len(f.late) > 0 && r.IntN(20) == 0 {
				a.Append(&f.Ref, f.Labels, f.late[0])
				f.late = f.late[1:]
			} else {
				a.Append(&f.Ref, f.Labels, f.Sample)
			}
		}
		require.NoError(x.t, a.Commit())
		switch from := base + r.Int64N(round+1)*streamInterval; r.IntN(300) {
		case 0:
			x.freezeFlush()
		case 1:
			x.delete(oneOf(r, "a_total", "gauge"), from, from+r.Int64N(40)*streamInterval)
		}
	}
}

// randomExpr returns an instant vector expression. The order of its series is the same in each
// evaluation if ordered is true. The engine returns the results of operators in random order, which
// would change a sum of them.
func randomExpr(r *rand.Rand, depth int, ordered bool) string {
	selector := oneOf(r, "a_total", "a_total", "b_total", "b_total", "gauge", "gauge", "odd", `gauge{job="1"}`, `b_total{le="1"}`,
		oneOf(r, "mixed", "nothing", `{__name__=~".+_total"}`))
	offset := oneOf(r, "", "", "", " offset 7m", " offset -90s")
	switch n := r.IntN(13); {
	case n < 1 || depth == 0 && n < 4:
		return selector + offset
	case n < 3 || depth == 0:
		f := oneOf(r, "rate", "rate", "rate", "increase", "irate", oneOf(r, "delta", "changes", "resets"), oneOf(r, "min", "max", "sum", "avg")+"_over_time",
			oneOf(r, "min", "max", "sum", "avg", "count", "last", "present")+"_over_time")
		return fmt.Sprintf("%s(%s[%s]%s)", f, selector, oneOf(r, "10s", "30s", "1m", "5m", "5m", "90m"), offset)
	case n < 7 || ordered:
		op := oneOf(r, "sum", "sum", "avg", "min", "max", "count", "group")
		grouping := oneOf(r, "", "by (job)", "by (job, le)", "by (__name__, i)", "without (i)", "without ()")
		// Only the order of the leaves is the same for all ranges. The sign of a zero depends on it
		// too.
		if op == "count" || op == "group" {
			return fmt.Sprintf("%s %s (%s)", op, grouping, randomExpr(r, depth-1, false))
		}
		return fmt.Sprintf("%s %s (%s)", op, grouping, randomExpr(r, 0, true))
	case n < 10:
		matching := oneOf(r, "", "", "on (job, le)", "ignoring (i)", "on (job) group_left ()", "ignoring (i, le) group_right (le)", "on () group_left ()")
		return fmt.Sprintf("(%s) %s %s (%s)", randomExpr(r, depth-1, false), oneOf(r, "+", "-", "*", "/", "/", ">"), matching, randomExpr(r, depth-1, false))
	case n < 11:
		operands := []string{"(" + randomExpr(r, depth-1, false) + ")", oneOf(r, "0", "0", "1", "2.5", "500", "NaN")}
		first := r.IntN(2)
		return strings.Join([]string{operands[first], oneOf(r, "==", "!=", "<", "<=", ">", ">="), oneOf(r, "", "", "bool"), operands[1-first]}, " ")
	}
	return fmt.Sprintf(oneOf(r, "(%s) * 8", "1 - (%s)", "100 / (%s)", "-(%s)", "abs(%s)", "absent(%s)", "timestamp(%s)", "(%s) or gauge",
		"histogram_quantile(0.9, %s)", "topk(2, %s)"), randomExpr(r, 0, true))
}

// queryOutcome describes all that a client can observe of a range query.
func queryOutcome(t *testing.T, e promql.QueryEngine, x *tester, text string, start, end time.Time, step time.Duration, cpus int) []string {
	q, err := e.NewRangeQuery(t.Context(), x.Store, nil, text, start, end, step)
	require.NoError(t, err, text)
	defer q.Close()
	if s, ok := q.(*split.Query); ok {
		s.Most = cpus
	}
	result := q.Exec(t.Context())
	if result.Err != nil {
		// The series that an error names depend on the engine's random order.
		cause, _, _ := strings.Cut(result.Err.Error(), "{")
		return []string{cause}
	}
	warnings, infos := result.Warnings.AsStrings(text, 0, 0)
	out := slices.Sorted(slices.Values(append(warnings, infos...)))
	out = append(out, fmt.Sprint("total samples: ", q.Stats().Samples.TotalSamples))
	if cpus == 1 { // Each subrange reads its first window again.
		out = append(out, fmt.Sprint("samples read: ", q.Stats().Samples.SamplesRead))
	}
	for _, s := range result.Value.(promql.Matrix) {
		name := s.Metric.String()
		for _, p := range s.Floats {
			out = append(out, fmt.Sprintf("%s %d %x", name, p.T-base, p.F))
		}
		for _, p := range s.Histograms {
			out = append(out, fmt.Sprint(name, p.T-base, p.H))
		}
	}
	return append(out, "end")
}

// Streamed and split queries have the results, warnings, errors and statistics of Prometheus's
// engine, bit for bit.
func TestStreamMatchesEngine(t *testing.T) {
	testseed.Run(t, "DEUCALION_STREAM_SEED", func(t *testing.T, seed uint64) {
		x, r := openManual(t), rand.New(rand.NewPCG(seed, 0))
		fillForStreams(x, r)
		for range 400 {
			e := split.New(promql.EngineOpts{
				MaxSamples: oneOf(r, 1e6, 1e6, 1e6, 100+r.IntN(2000)), Timeout: time.Minute, EnableNegativeOffset: true,
				LookbackDelta: oneOf(r, 5*time.Minute, 20*time.Second), UseStartTimestamps: r.IntN(20) == 0,
				Parser: parser.NewParser(parser.Options{}),
			})
			text, cpus := randomExpr(r, 2, false), 1+r.IntN(3)
			start := time.UnixMilli(base + (r.Int64N(streamSamples)-100)*streamInterval + oneOf(r, 0, r.Int64N(streamInterval)))
			step := oneOf(r, 5*time.Second, 15*time.Second, time.Minute, 20*time.Minute, time.Duration(1+r.IntN(200_000))*time.Millisecond)
			end := start.Add(time.Duration(r.IntN(150)) * step)
			want, got := queryOutcome(t, e.Engine, x, text, start, end, step, cpus), queryOutcome(t, e, x, text, start, end, step, cpus)
			for i := range min(len(want), len(got)) {
				if want[i] != got[i] {
					require.Equal(t, want[i], got[i], "%s from %d to %d, step %s, on %d CPUs", text, start.UnixMilli()-base, end.UnixMilli()-base, step, cpus)
				}
			}
		}
	})
}

// The order of groups decides ties and rounding. It must be that of the engine even if the first
// series of a group has no points, and whether the groups are accumulated together or one by one.
func TestStreamOrderOfGroups(t *testing.T) {
	x := openManual(t)
	a := x.Appender()
	for i := range 400 {
		ls, samples := labels.FromStrings("__name__", "x_total", "a", fmt.Sprintf("%03d", i), "g", fmt.Sprint(i%200)), int64(40)
		if i == 0 {
			samples = 1 // Too few for a rate.
		}
		var ref Ref
		for k := range samples {
			a.Append(&ref, ls, Sample{T: base + k*streamInterval, V: float64(k) / float64(1+i%3)})
		}
	}
	require.NoError(t, a.Commit())
	e := split.New(promql.EngineOpts{MaxSamples: 1e7, Timeout: time.Minute, Parser: parser.NewParser(parser.Options{EnableExperimentalFunctions: true})})
	start := time.UnixMilli(base)
	for _, outer := range []string{"limitk(1, %s)", "topk(1, %s)", "sum(%s)", "%s"} {
		for _, step := range []time.Duration{time.Minute, 700 * time.Millisecond} {
			text, end := fmt.Sprintf(outer, "max by (g) (rate(x_total[1m]))"), start.Add(10*time.Minute)
			require.True(t, slices.Equal(queryOutcome(t, e.Engine, x, text, start, end, step, 1), queryOutcome(t, e, x, text, start, end, step, 1)), "%s, step %s", text, step)
		}
	}
	text, at := "limitk(1, max by (g) (rate(x_total[1m])) > 0)", start.Add(30*time.Second)
	require.Equal(t, queryOutcome(t, e.Engine, x, text, at, at, time.Minute, 1), queryOutcome(t, e, x, text, at, at, time.Minute, 1), "a single step")
}

// With churn, each subrange has other series. That must not change the order of groups either.
func TestSplitKeepsOrderOfGroups(t *testing.T) {
	testseed.Run(t, "DEUCALION_STREAM_SEED", func(t *testing.T, seed uint64) {
		x, r := openManual(t), rand.New(rand.NewPCG(seed, 0))
		a := x.Appender()
		n := 0
		add := func(job, group int, from, to int64) {
			n++
			ls := labels.FromStrings("__name__", "x_total", "a", fmt.Sprintf("%03d", n), "g", fmt.Sprint(group), "job", fmt.Sprint(job))
			var ref Ref
			for k := from; k <= to; k++ {
				a.Append(&ref, ls, Sample{T: base + k*streamInterval, V: float64(k)})
			}
		}
		// The first series has no rate, and only the last subrange shows which group comes first.
		add(0, 0, 5, 5)
		add(0, 1, 280, 300)
		add(0, 0, 0, 50)
		add(0, 1, 0, 50)
		for i := range 60 {
			from := r.Int64N(200)
			add(1+i%12, r.IntN(3), from, from+r.Int64N(80))
		}
		require.NoError(t, a.Commit())
		e := split.New(promql.EngineOpts{MaxSamples: 1e7, Timeout: time.Minute, Parser: parser.NewParser(parser.Options{})})
		start, end := time.UnixMilli(base), time.UnixMilli(base+300*streamInterval)
		for job := range 13 {
			for _, input := range []string{"%s", "(%s)", "rate(%s[1m])", "changes(%s[1m])", "sum by (g, job) (rate(%s[1m]))", "quantile_over_time(0.5, %s[1m])"} {
				text := fmt.Sprintf("topk(1, (group by (g) ("+input+")))", fmt.Sprintf(`x_total{job="%d"}`, job))
				for cpus := 2; cpus <= 4; cpus++ {
					require.Equal(t, queryOutcome(t, e.Engine, x, text, start, end, 30*time.Second, cpus),
						queryOutcome(t, e, x, text, start, end, 30*time.Second, cpus), "%s on %d CPUs", text, cpus)
				}
			}
		}
	})
}
