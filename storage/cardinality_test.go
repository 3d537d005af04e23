// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/storage/querier"
)

// cardinality counts the series between two times, in minutes since base.
func (x *tester) cardinality(from, to int64, selectors ...[]*labels.Matcher) *querier.CardinalityStatus {
	x.t.Helper()
	s, err := querier.CountSeries(x.t.Context(), x, querier.CardinalityRequest{
		Selectors: selectors, Start: base + from*60_000, End: base + to*60_000, Cutoff: x.Cutoff(), FocusLabel: "job", Limit: 100,
	})
	require.NoError(x.t, err)
	return s
}

func TestCardinalityCountsTheSeriesThatQueriesFind(t *testing.T) {
	x, random := openManual(t), rand.New(rand.NewPCG(1, 2))
	for step, slot := range random.Perm(300) { // Most samples are out of order.
		x.add(fmt.Sprint("m", random.IntN(30)), base+int64(slot)*60_000, 1)
		from := random.Int64N(300)
		to := from + random.Int64N(100)
		switch step % 60 {
		case 20:
			x.delete(fmt.Sprintf(".*[1%d]", random.IntN(10)), base+from*60_000, base+to*60_000)
			x.freeze()
		case 40:
			x.flush()
		case 50:
			x.compactAll()
			x.SetCutoff(base + int64(step)*10_000)
		}
		q, err := x.ExactQuerier(base+from*60_000, base+to*60_000)
		require.NoError(t, err)
		var want, got []querier.Stat
		for set := q.Select(t.Context(), true, nil, named("m[12].*|.*1")...); set.Next(); {
			want = append(want, querier.Stat{Name: set.At().Labels().Get("__name__"), Value: 1})
		}
		require.NoError(t, q.Close())
		for _, g := range x.cardinality(from, to, named("m[12].*"), named(".*1")).SeriesCountByMetricName {
			got = append(got, g.Stat)
		}
		require.Equal(t, want, got, "step %d", step)
	}
}

func TestCardinalityChurn(t *testing.T) {
	x := openManual(t)
	x.fill("steady", base, 240)
	for i := range int64(24) {
		x.fill(fmt.Sprint("pod", i), base+(10*i+1)*60_000, 10)
	}
	for range 2 {
		require.EqualValues(t, 6, x.cardinality(120, 240).NewSeriesPerHour)
		require.EqualValues(t, 6, x.cardinality(60, 90).NewSeriesPerHour)
		require.Zero(t, x.cardinality(120, 240, named("steady")).NewSeriesPerHour)
		x.freezeFlush()
	}
	x.SetCutoff(base + 105*60_000)
	require.EqualValues(t, 6, x.cardinality(0, 240).NewSeriesPerHour, "the retention must not make series look new")

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := querier.CountSeries(ctx, x, querier.CardinalityRequest{Start: base, End: x.maxT, Limit: 1})
	require.ErrorIs(t, err, context.Canceled)
}

// Each job's estimate in a shared store is compared with the files of a store with only that job.
func TestCardinalityEstimatesBlockSizes(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	one := func(int64) Sample { return Sample{V: 1} }
	jobs := []struct {
		name                  string
		pods, metrics, length int64
		sample                func(i int64) Sample
	}{
		{"constant", 10, 10, 480, one},
		{"counter", 10, 10, 480, func(i int64) Sample { return Sample{V: float64(100*i + random.Int64N(100))} }},
		{"noisy", 5, 4, 480, func(int64) Sample { return Sample{V: random.Float64()} }},
		{"histogram", 5, 4, 480, func(i int64) Sample { return Sample{H: tsdbutil.GenerateTestHistogram(10*i + random.Int64N(10))} }},
		{"requests", 2000, 1, 1, one},
		{"tasks", 500, 3, 4, one},
		{"pods", 100, 20, 10, one},
	}
	all, want := openManual(t), map[string]int64{}
	for _, job := range jobs {
		alone := openManual(t)
		toAll, toAlone := all.Appender(), alone.Appender()
		appenders := []*Appender{&toAll, &toAlone}
		for n := range job.pods * job.metrics {
			ls := labels.FromStrings("__name__", fmt.Sprint("metric_", n%job.metrics), "job", job.name, "pod", fmt.Sprintf("%s-%032d", job.name, n/job.metrics))
			refs := make([]Ref, len(appenders))
			for i := range job.length {
				s := job.sample(i)
				s.T = base + (n%(481-job.length)+i)*15_000
				for k, a := range appenders {
					a.Append(&refs[k], ls, s)
				}
			}
		}
		for _, a := range appenders {
			require.NoError(t, a.Commit())
		}
		alone.freezeFlush()
		want[job.name] = alone.blocks[0].Size()
	}
	for _, place := range []string{"memory", "a block"} {
		s := all.cardinality(0, 120)
		require.Len(t, s.SeriesCountByFocusLabelValue, len(jobs))
		for _, g := range s.SeriesCountByFocusLabelValue {
			t.Logf("%s in %s: %.2f of the real size", g.Name, place, float64(g.EstimatedBytes)/float64(want[g.Name]))
			require.InEpsilon(t, want[g.Name], g.EstimatedBytes, 0.25, "%s in %s", g.Name, place)
		}
		require.InEpsilon(t, s.EstimatedBytes/3, all.cardinality(40, 80).EstimatedBytes, 0.25)
		all.freezeFlush()
		require.InEpsilon(t, all.blocks[0].Size(), s.EstimatedBytes, 0.25)
	}
}

func TestCardinalityIsTheSameOnTwoCPUs(t *testing.T) {
	x, random := openManual(t), rand.New(rand.NewPCG(1, 2))
	for source := range int64(4) {
		x.freezeFlush()
		for _, n := range random.Perm(8000)[:4000] {
			x.add(fmt.Sprint("m", n), base+source*20*60_000, 1)
		}
	}
	ctx, task := cpu.NewScheduler(func() int { return 2 }).Begin(t.Context(), cpu.TaskOptions{})
	defer task.End()
	request := querier.CardinalityRequest{Start: base + 10*60_000, End: x.maxT, Limit: 8000}
	want, err := querier.CountSeries(t.Context(), x, request)
	require.NoError(t, err)
	got, err := querier.CountSeries(ctx, x, request)
	require.NoError(t, err)
	require.Equal(t, want, got)

	q, err := x.Querier(base, x.maxT)
	require.NoError(t, err)
	defer q.Close()
	stop := func(*querier.CardinalitySeries) error { return context.DeadlineExceeded }
	require.ErrorIs(t, q.(querier.CardinalityScanner).ScanSizes(ctx, base, named(".+"), stop), context.DeadlineExceeded)
}
